# frozen_string_literal: true

$LOAD_PATH.unshift(File.expand_path("../lib", __dir__))
# ActiveSupport 6 relies on it.
require "logger"
require "minitest/autorun"
require "socket"
require "timeout"
require "tmpdir"
require "uri"
require_relative "hang_limit"
require_relative "thread_cache"

# Tests must not reach a server that the caller's environment names.
%w[FENCELOCK_URL REDIS_URL DATABASE_URL].each { |name| ENV.delete(name) }

# Starts private servers, and waits for the effects of other processes.
module Servers
  # This socket holds a port without listening, so the port refuses connections for as long as the tests run.
  RESERVED = Socket.new(:INET, :STREAM).tap { |socket| socket.bind(Addrinfo.tcp("127.0.0.1", 0)) }
  # The URL of a port on which no server listens.
  NOWHERE = "redis://127.0.0.1:#{RESERVED.local_address.ip_port}/0".freeze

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
    Timeout.timeout(HANG_LIMIT) { sleep 0.01 until yield }
  end

  def on_other_thread(&) = Thread.new(&).value
end
