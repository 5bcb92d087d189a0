# frozen_string_literal: true

$LOAD_PATH.unshift(File.expand_path("../lib", __dir__))
require "fencelock"
require "minitest/autorun"
require "timeout"
require "tmpdir"
require_relative "hang_limit"

# A client on the file backend. Each test has its own metrics group, as measurements are process-wide.
module Measured
  include Watchdog

  def setup
    @folder = Dir.mktmpdir
    @client = Fencelock.connect("file:#{@folder}/locks")
    Fencelock.logger = nil
  end

  def teardown
    @client.close
    FileUtils.remove_entry(@folder)
  end

  def group = name[0, 64]

  def lock(name = "a", **options) = @client.lock(name, group:, **options)

  def with_timeout(&) = Timeout.timeout(HANG_LIMIT, &)

  def await_waiter = with_timeout { sleep 0.001 until @client.inspect_lock("a").waiters == 1 }

  # Acquires with the outcomes acquired, busy, acquire_timeout, cancelled, and acquired after a wait, in this order.
  def acquire_in_each_way
    first = lock.acquire
    assert_nil lock.try_acquire
    assert_raises(Fencelock::AcquireTimeoutError) { lock.acquire(timeout: 0.01) }
    with_timeout { sleep 0.001 until @client.inspect_lock("a").waiters.zero? }
    Thread.new { lock.acquire }.tap { await_waiter }.kill.join
    with_timeout { sleep 0.001 until @client.inspect_lock("a").waiters.zero? }
    last = Thread.new { lock.synchronize { |lease| lease } }.tap { await_waiter }
    first.release
    [first, last.value]
  end

  # Returns the text that the block returns in a forked process.
  def forked
    IO.pipe do |reading, writing|
      child = fork do
        writing.write(yield)
      ensure
        exit!(0)
      end
      writing.close
      reading.read.tap { Process.wait(child) }
    end
  end
end
