# frozen_string_literal: true

require_relative "schema_dump"

module Fencelock
  # Sets up {Fencelock.client} and the log in a Rails application. No server is needed until a lock is used.
  #
  # - `config.fencelock.url`: what {Fencelock.connect} takes. Default: FENCELOCK_URL, REDIS_URL, and in tests `memory:`.
  # - `config.fencelock.logger`: the target of the log. Default: `Rails.logger`.
  # - `config.fencelock.prefix`, and every other option of {Fencelock.connect}.
  class Railtie < ::Rails::Railtie
    config.fencelock = ActiveSupport::OrderedOptions.new

    # The application's own initializers come later, so `Fencelock.logger=` in one of them wins.
    initializer "fencelock", after: :initialize_logger, before: :load_config_initializers do |app|
      Fencelock.logger = app.config.fencelock.logger || Rails.logger
      app.executor.register_hook(Run::Hook)
      Fencelock.client_settings do
        {**app.config.fencelock.to_h.except(:logger).compact, fallback: ("memory:" if Rails.env.test?)}
      end
    end

    config.after_initialize do |app|
      settings = app.config.fencelock
      Fencelock.logger = settings.logger if settings.logger
      # Create the client now, so that a wrong URL or option fails the boot instead of the first request.
      Fencelock.client if settings.url
    end
  end
end
