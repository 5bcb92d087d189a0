# frozen_string_literal: true

require "bundler/setup"
require "logger"
require "rails"
require "active_job/railtie"
Bundler.require

module Shop
  # The smallest application that has jobs.
  class Application < Rails::Application
    config.load_defaults 6.1
    config.root = File.expand_path("..", __dir__)
    config.eager_load = false
    config.logger = Logger.new(nil)
  end
end
