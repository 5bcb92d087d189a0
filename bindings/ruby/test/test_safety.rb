# frozen_string_literal: true

require_relative "servers"
require "active_record"
require "fencelock/job_lock"
require "fencelock/with_advisory_lock"

Fencelock.logger = nil

# The options for a server that can't keep a lock, and for the recovery pause.
class TestSafety < Minitest::Test
  def connect(**options)
    url = Servers.url("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
    @client&.close
    @client = Fencelock.connect(url, connect_timeout: HANG_LIMIT, response_timeout: HANG_LIMIT, **options)
  end

  def teardown = @client&.close

  def test_an_evicting_server_needs_the_option
    assert_match "allkeys-lru", assert_raises(Fencelock::UnsupportedError) { connect }.message
    assert connect(danger_accept_unsafe_server: true).lock(name).synchronize(&:held?)
  end

  def test_no_ttl_may_exceed_the_recovery_pause
    client = connect(recovery_pause: 2, lazy: true)
    error = assert_raises(Fencelock::InvalidArgumentError) { client.lock(name, ttl: 3).acquire }
    assert_match "recovery_pause is 2s", error.message
  end

  def test_a_bad_value_names_its_option
    [*[-1, 0.5, false].map { [:recovery_pause, _1] }, [:danger_accept_unsafe_server, "false"]].each do |option, value|
      assert_match option.to_s, assert_raises(Fencelock::InvalidArgumentError) { connect(option => value) }.message
    end
  end

  def test_a_unique_job_works_on_an_evicting_server
    job = Fencelock.const_get(:JobLock).new(connect(lazy: true), name, "1", strategy: :until_and_while_executing)
    assert job.enqueue(0)
    assert job.run("#{name}:run", fetched: false) { assert_predicate Fencelock.job_lease, :held? }
  end

  def test_with_advisory_lock_works_on_an_evicting_server
    ActiveRecord::Base.establish_connection(Servers.url("postgres"))
    Fencelock::AdvisoryLocks.client = connect(lazy: true)
    [nil, HANG_LIMIT].each { |timeout| assert ActiveRecord::Base.with_advisory_lock(name, timeout, &:held?) }
  end
end
