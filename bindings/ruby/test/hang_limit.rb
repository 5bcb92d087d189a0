# frozen_string_literal: true

# After how many seconds a test counts as hung. Tests have no other upper bound on time.
HANG_LIMIT = 60
# A TTL or timeout that outlasts the hang limit, so that its end can't pass for the event that a test awaits.
LONG_TIME = 5 * HANG_LIMIT

# Fails each test of a class at the hang limit. It raises no Timeout::Error, which some tests rescue.
module Watchdog
  def before_setup
    super
    @watchdog = Thread.new(Thread.current) do |test|
      sleep HANG_LIMIT
      test.raise(Minitest::Assertion, "not done after #{HANG_LIMIT} s")
    end
  end

  def after_teardown
    @watchdog.kill.join
    super
  end
end
