# frozen_string_literal: true

require_relative "servers"
require "redis"
require "fencelock/active_job"

ActiveJob::Base.queue_adapter = :test
ActiveJob::Base.logger = Logger.new(nil)
ActiveJob::Uniqueness.configure { |config| config.redlock_servers = [Servers.url] }

# A queue from which workers fetch, and which may deliver a job twice.
class RemoteAdapter
  def jobs = @jobs ||= []

  def enqueue(job) = jobs << job.serialize

  def enqueue_at(job, _time) = enqueue(job)
end

# Tests unique jobs in ActiveJob's test queue. test_sidekiq.rb tests them with real workers.
class TestActiveJob < Minitest::Test
  include Servers

  def setup
    redis.flushall
    queue.clear
  end

  def redis = @redis ||= Redis.new(url: Servers.url)

  def queue = ActiveJob::Base.queue_adapter.enqueued_jobs

  def job(strategy, **options, &work)
    Object.send(:remove_const, :ReportJob) if defined?(ReportJob)
    Object.const_set(:ReportJob, Class.new(ActiveJob::Base))
    ReportJob.unique(strategy, on_conflict: :log, **options)
    ReportJob.define_method(:perform) { |*| work&.call(self) }
    ReportJob
  end

  def work_off = ActiveJob::Base.execute(queue.shift.select { |key, _| key.is_a?(String) })

  # activejob-uniqueness has this key for the argument 17.
  def key = "activejob_uniqueness:report_job:#{Digest::MD5.hexdigest("[17]")}"

  def test_until_executed
    job(:until_executed, lock_ttl: 3.hours) do
      refute ReportJob.perform_later(17)
      assert_predicate Fencelock.job_lease, :held?
    end
    assert ReportJob.perform_later(17)
    assert_in_delta 10_800, redis.ttl(key), 90
    refute ReportJob.perform_later(17)
    work_off
    assert_nil Fencelock.job_lease
    assert ReportJob.perform_later(17)
    assert ReportJob.perform_later(18)
  end

  def test_other_strategies
    job(:until_executing) { assert ReportJob.perform_later(17) }.perform_later(17)
    work_off
    job(:until_expired).perform_later(18)
    queue.shift && work_off
    refute ReportJob.perform_later(18)
  end

  def test_no_second_run
    {while_executing: key, until_and_while_executing: "#{key}:runtime"}.each do |strategy, running|
      job(strategy, on_runtime_conflict: :raise) do
        assert redis.get(running)
        assert ReportJob.perform_later(17)
        assert_raises(ActiveJob::Uniqueness::JobNotUnique) { work_off }
      end.perform_later(17)
      work_off
      assert_empty redis.keys("activejob*")
    end
  end

  # Runs the queued job, and a copy of it that the block returns. The first run ends by `ending` once the copy waits.
  def run_with_copy(ending)
    runs = []
    job(:while_executing) do |running|
      next if runs.push(true).size > 1

      data = yield running
      @copy = Thread.new { ActiveJob::Base.execute(data) }
      eventually { Fencelock::ActiveJobLocks.config.client.inspect_lock(key).waiters == 1 }
      ending.call
    end
    ReportJob.queue_adapter = RemoteAdapter.new
    ReportJob.discard_on(IOError)
    ReportJob.perform_later(17)
    ActiveJob::Base.execute(delivered.first)
    @copy.join
    runs.size
  end

  def delivered = ReportJob.queue_adapter.jobs

  def test_a_redelivered_copy_runs_only_if_the_first_run_fails
    assert_equal 1, run_with_copy(-> {}) { delivered.first }, "[broken promise] a finished job ran again"
    assert_equal 2, run_with_copy(-> { raise IOError }) { delivered.first }
  end

  def test_a_job_that_enqueues_itself_is_no_redelivered_copy
    assert_equal 2, run_with_copy(-> {}) { |running| running.retry_job.then { delivered.last } }
    assert_equal 2, run_with_copy(-> {}) { delivered.first.merge("enqueued_at" => (Time.now + 60).utc.iso8601) }
  end

  def test_a_client_that_has_selected_another_database_is_refused
    ActiveJob::Uniqueness.config.redlock_servers = [Redis.new(url: Servers.url).tap { _1.call("SELECT", 3) }]
    error = assert_raises(Fencelock::InvalidArgumentError) { job(:until_executed).perform_later(17) }
    assert_match(/db: 3/, error.message)
    ActiveJob::Uniqueness.config.redlock_servers = [Redis.new(url: Servers.url, db: 3).tap(&:ping)]
    assert ReportJob.perform_later(17)
  ensure
    ActiveJob::Uniqueness.config.redlock_servers = [Servers.url]
  end

  def test_retry_on_keeps_the_lock_until_the_last_attempt
    job(:until_executed) { raise IOError }.retry_on(IOError, attempts: 2)
    ReportJob.perform_later(17)
    work_off
    assert_equal 1, queue.size
    refute ReportJob.perform_later(17)
    assert_raises(IOError) { work_off }
    assert ReportJob.perform_later(17)
  end

  def test_an_inline_retry
    runs = 0
    job(:until_and_while_executing) { raise IOError if (runs += 1) == 1 }.rescue_from(IOError) { retry_job }
    ReportJob.queue_adapter = :inline
    ReportJob.perform_later(17)
    assert_equal [2, []], [runs, redis.keys("activejob*")]
  end

  def test_a_job_whose_arguments_are_gone_frees_its_lock
    job(:until_executed).discard_on(ActiveJob::DeserializationError)
    ReportJob.perform_later(17)
    queue.first["arguments"] = [{"_aj_globalid" => "gid://shop/Gone/1"}]
    work_off
    assert_nil redis.get(key)
  end

  def test_a_job_that_is_not_enqueued_frees_its_lock
    [proc { throw :abort }, proc { raise IOError }].each do |obstacle|
      job(:until_executed).before_enqueue(&obstacle)
      begin
        refute ReportJob.perform_later(17)
      rescue IOError
        assert_empty queue
      end
      assert_nil redis.get(key)
    end
  end

  def test_a_callback_that_fails_after_the_enqueue_leaves_the_lock
    job(:until_executed).around_enqueue { |_, enqueue| enqueue.call.then { raise IOError } }
    assert_raises(IOError) { ReportJob.perform_later(17) }
    assert_equal 1, queue.size
    assert_operator redis.ttl(key), :>, 86_000
  end

  def test_each_end_of_a_job_frees_its_lock
    {discarded: -> { ReportJob.discard_on(IOError) },
     rescued: -> { ReportJob.rescue_from(IOError) { nil } },
     out_of_attempts: -> { ReportJob.retry_on(IOError, attempts: 1) { nil } },
     retry_aborted: -> { ReportJob.tap { _1.retry_on(IOError) }.before_enqueue { throw :abort } },
     aborted: -> { ReportJob.before_perform(prepend: true) { throw :abort } },
     no_longer_unique: -> { ReportJob.lock_strategy_name = nil },
     other_strategy: -> { job(:while_executing, on_conflict: :raise) },
     other_ttl: -> { job(:until_executed, lock_ttl: 600) },
     class_gone: -> { Object.send(:remove_const, :ReportJob) }}.each do |ending, prepare|
      assert job(:until_executed) { raise IOError }.perform_later(17)
      prepare.call
      error = {no_longer_unique: IOError, class_gone: NameError}[ending]
      error ? assert_raises(error) { work_off } : work_off
      assert_equal [nil, []], [redis.get(key), queue], ending
    end
  end

  def test_a_job_in_the_memory_of_a_process_has_a_renewed_lease
    leases = Queue.new
    job(:until_executed) { leases << Fencelock.job_lease&.held? }.queue_adapter = :async
    ReportJob.perform_later(17)
    assert Timeout.timeout(HANG_LIMIT) { leases.pop }
    eventually { ReportJob.set(wait: 600).perform_later(17) }
    refute ReportJob.perform_later(17)
    assert_includes 1..30, redis.ttl(key)
  end

  def test_perform_now_leaves_the_lock_of_a_queued_job
    job(:until_executed).perform_later(17)
    ReportJob.perform_now(17)
    refute ReportJob.perform_later(17)
    ReportJob.unlock!(17)
    assert ReportJob.perform_later(17)
  end

  def test_a_subclass_and_its_callbacks_run_under_the_lock
    held = []
    record = -> { held << Fencelock.job_lease&.held? }
    Object.const_set(:DailyJob, Class.new(job(:while_executing)))
    DailyJob.around_perform { |_, perform| record.call && perform.call.then { record.call } }
    DailyJob.define_method(:perform) { record.call }
    DailyJob.prepend(Module.new { define_method(:perform) { record.call && super() } })
    DailyJob.perform_now
    DailyJob.perform_later && work_off
    assert_equal [true] * 8, held
  ensure
    Object.send(:remove_const, :DailyJob)
  end

  def test_retry_on_sees_a_conflict
    job(:while_executing, on_conflict: :raise) { flunk }.retry_on(ActiveJob::Uniqueness::JobNotUnique)
    redis.set(key, "another job")
    ReportJob.perform_now(17)
    work_off
    assert_equal([2], queue.map { _1["executions"] })
  end

  def test_retry_on_sees_an_outage
    ActiveJob::Uniqueness.config.redlock_servers = [Servers::NOWHERE]
    job(:while_executing) { flunk }.retry_on(Fencelock::UnavailableError)
    ReportJob.perform_now(17)
    assert_equal 1, queue.size
  ensure
    ActiveJob::Uniqueness.config.redlock_servers = [Servers.url]
  end

  def test_a_job_of_activejob_uniqueness_frees_the_lock_of_that_gem
    job(:until_executed).perform_later(17)
    redis.set(key, "a-token-of-redlock", px: 600_000)
    refute ReportJob.perform_later(17)
    queue << queue.first.except("fencelock_lock")
    work_off
    assert_equal "a-token-of-redlock", redis.get(key)
    work_off
    assert_nil redis.get(key)
  end

  def test_actions_on_a_conflict
    job(:until_executed, on_conflict: nil).perform_later(17)
    assert_raises(ActiveJob::Uniqueness::JobNotUnique) { ReportJob.perform_later(17) }
    seen = []
    refute job(:until_executed, on_conflict: ->(duplicate) { seen << duplicate.arguments }).perform_later(17)
    assert_equal [[17]], seen
  end

  def test_a_server_that_is_down
    ActiveJob::Uniqueness.config.redlock_servers = [Servers::NOWHERE]
    expected = defined?(RedisClient) ? RedisClient::CannotConnectError : Fencelock::UnavailableError
    no_wait = TracePoint.new(:call) { |call| assert_equal 0, call.binding.local_variable_get(:timeout) }
    no_wait.enable(target: Fencelock::Lock.instance_method(:acquire)) do
      assert_raises(expected) { job(:until_executed).perform_later(17) }
    end
    seen = []
    job(:until_executed, on_redis_connection_error: ->(_, resource:, **) { seen << resource }).perform_later(17)
    ActiveJob::Uniqueness.test_mode!
    ReportJob.perform_later(17)
    assert_equal [[key], 1], [seen, queue.size]
  ensure
    ActiveJob::Uniqueness.reset_manager!
    ActiveJob::Uniqueness.config.redlock_servers = [Servers.url]
  end

  def test_a_full_server_raises_the_error_of_redlock_which_also_passes_as_an_outage
    redis.config(:set, "maxmemory", 1)
    outage = defined?(RedisClient) ? RedisClient::CannotConnectError : Fencelock::UnavailableError
    error = assert_raises(outage) { job(:until_executed).perform_later(17) }
    assert_match(/\Afailed to acquire lock on 'Too many Redis errors prevented lock acquisition:\n.*OOM/, error.message)
    return unless defined?(RedisClient)

    original = Class.new(StandardError) { def initialize(message, _errors) = super(message) }
    Object.const_set(:Redlock, Module.new).const_set(:Client, Class.new)
    Redlock.const_set(:LockAcquisitionError, original)
    [original, outage].each { |rescued| assert_raises(rescued) { ReportJob.perform_later(17) } }
    assert_equal false, job(:until_executed, on_redis_connection_error: proc {}).perform_later(17)
  ensure
    Object.send(:remove_const, :Redlock) if defined?(Redlock)
    redis.config(:set, "maxmemory", 0)
  end

  def test_wrong_options_are_refused
    assert_raises(ActiveJob::Uniqueness::StrategyNotFound) { job(:never) }
    assert_raises(ActiveJob::Uniqueness::InvalidOnConflictAction) { job(:until_executed, on_conflict: :shrug) }
    assert_raises(Fencelock::InvalidArgumentError) { job(:until_executed, lock_ttl: -1) }
    assert_raises(Fencelock::InvalidArgumentError) { ActiveJob::Uniqueness.unlock! }
    assert_raises(Fencelock::InvalidArgumentError) { ActiveJob::Uniqueness.config.redlock_servers = %w[a b c] }
  end
end
