# frozen_string_literal: true

$LOAD_PATH.unshift(File.expand_path("../lib", __dir__))
# ActiveSupport 6 relies on it.
require "logger"
require "minitest/autorun"
require "timeout"
require "tmpdir"
require "uri"

# No test may reach a server of the caller's.
%w[FENCELOCK_URL REDIS_URL DATABASE_URL].each { |name| ENV.delete(name) }

# Private servers, and waits for what other processes do.
module Servers
  # Nothing listens there.
  NOWHERE = "redis://127.0.0.1:1/0"

  # Returns the URL of a server that runs until the tests end. The arguments are those of fencelock-testserver.
  def self.url(*arguments)
    (@urls ||= {})[arguments] ||= begin
      server = IO.popen([ENV.fetch("FENCELOCK_TESTSERVER"), *arguments], "r+")
      Minitest.after_run { Process.kill("TERM", server.pid) && server.close }
      server.gets.chomp
    end
  end

  def self.folder = @folder ||= Dir.mktmpdir.tap { |folder| Minitest.after_run { FileUtils.remove_entry(folder) } }

  def eventually
    Timeout.timeout(90, nil, "[timing] not true after 90 s") { sleep 0.01 until yield }
  end

  def elsewhere(&) = Thread.new(&).value
end
