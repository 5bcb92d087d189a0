# frozen_string_literal: true

require_relative "servers"
ENV["REDIS_URL"] = Servers.url
require "active_job"
require "redis"
require "fencelock/sidekiq"
require "fencelock/active_job"
require "active_job/queue_adapters/sidekiq_adapter"
require "sidekiq/job_logger"
require "sidekiq/processor"
require "sidekiq/scheduled"

ActiveJob::Base.queue_adapter = :sidekiq
ActiveJob::Base.logger = Logger.new(nil)
ActiveJob::Base.include(Sidekiq::Job::Options)
Redis.silence_deprecations = true
Sidekiq.logger.level = Logger::FATAL
SIDEKIQ_6 = Sidekiq::VERSION.to_i < 7
CONFIG = SIDEKIQ_6 ? Sidekiq : Sidekiq.default_configuration
# The procs that a test runs in the job, in middleware and in Sidekiq's callbacks.
STEPS = {} # rubocop:disable Style/MutableConstant

class Around
  def initialize(step) = @step = step

  def call(_job, item, *, &rest) = STEPS[@step] ? STEPS[@step].call(rest, item) : yield
end

# As in Mastodon, the program's middleware comes first, and locks last 50 days.
SidekiqUniqueJobs.config.lock_ttl = ActiveJob::Uniqueness.config.lock_ttl = 50 * 86_400
CONFIG.client_middleware.prepend(Around, :client)
CONFIG.server_middleware.prepend(Around, :server)
CONFIG.server_middleware.add(Class.new(Around), :inner)

class PlainJob
  include Sidekiq::Job
  sidekiq_options lock: :until_executed
end

class WrappedJob < ActiveJob::Base
  sidekiq_options lock: :until_executed
end

class UniqueJob < ActiveJob::Base
  unique :until_executed, on_conflict: :log
end

[PlainJob, WrappedJob, UniqueJob].each { |job| job.define_method(:perform) { |*| STEPS[:job]&.call } }
[PlainJob, WrappedJob, UniqueJob, ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper].each do |job|
  job.sidekiq_retry_in { STEPS[:retry_in]&.call }
  job.sidekiq_retries_exhausted { STEPS[:exhausted]&.call }
end

# Each way in which a job ends or leaves its queue, with Sidekiq's own processor. Afterwards, the job must have its lock
# if and only if it is still waiting.
module Endings
  include Servers

  def redis = @redis ||= Redis.new(url: Servers.url)

  def setup
    STEPS.clear
    redis.del("queue:default", "retry", "schedule", "dead")
    @argument = SecureRandom.hex
    enqueue
    @lock = queue.first.value[/"fencelock_lock":"(.*?)"/, 1]
  end

  def enqueue = job == PlainJob ? job.perform_async(@argument) : job.perform_later(@argument)

  def use_strategy(lock) = job == UniqueJob ? job.unique(lock, on_conflict: :log) : job.sidekiq_options(lock:)

  def queue = Sidekiq::Queue.new

  def retries = Sidekiq::RetrySet.new

  def holder = Fencelock.client.inspect_lock(@lock).holders.first

  def waiting = queue.size + retries.size + Sidekiq::ScheduledSet.new.size

  def assert_ended = assert_equal([0, nil], [waiting, holder&.label], "[broken promise] a lock outlives its job")

  def assert_waiting(days = 49)
    assert_equal 1, waiting
    assert_operator holder&.remaining.to_f, :>, days * 86_400, "[broken promise] a waiting job has lost its lock"
  end

  def processor
    return Sidekiq::Processor.new(CONFIG.default_capsule) { nil } unless SIDEKIQ_6

    manager = Class.new { def processor_stopped(_) = nil }.new
    Sidekiq::Processor.new(manager, Sidekiq.options.merge(fetch: Sidekiq::BasicFetch.new(queues: ["default"])))
  end

  def work(**steps)
    STEPS.update(steps)
    processor.send(:process_one)
  end

  def fail_job(error = IOError, **steps) = assert_raises(error) { work(job: -> { raise error }, **steps) }

  def change(fields) = redis.lset("queue:default", 0, JSON.generate(queue.first.item.merge(fields)))

  def rescuing(&handler)
    lambda do |rest, item|
      rest.call
    rescue IOError
      handler&.call(item)
    end
  end

  def poll
    redis.zadd("retry", 0, retries.first.value)
    Sidekiq::Scheduled::Enq.new(*([CONFIG] unless SIDEKIQ_6)).enqueue_jobs
  end

  # Runs the block for each of the cases, with a new job in the queue.
  def each_case(*cases) = cases.each { |one| setup.then { yield one } }

  def test_success
    work(job: -> { assert_predicate Fencelock.job_lease, :held? })
    assert_ended
  end

  def test_the_client_middleware_in_the_chain_of_the_server_as_in_forem
    chain = (SIDEKIQ_6 ? CONFIG : CONFIG.default_capsule).server_middleware
    chain.add(SidekiqUniqueJobs::Middleware::Client)
    test_success
  ensure
    chain.remove(SidekiqUniqueJobs::Middleware::Client)
  end

  def test_a_retry_keeps_the_lock_through_a_backoff_above_its_ttl
    fail_job(retry_in: -> { on_other_thread { enqueue }.then { 100 * 86_400 } })
    assert_waiting 149
    poll
    assert_waiting
    test_success
  end

  def test_a_death
    each_case({"retry" => false}, {"retry" => 0}, {"retry" => 0, "dead" => false}) do |fields|
      change(fields) && fail_job
      assert_ended
    end
  end

  def test_the_block_for_exhausted_retries_can_enqueue_an_equal_job
    change("retry" => 0) && fail_job(exhausted: -> { enqueue })
    assert_waiting
  end

  def test_middleware_rescues_the_error
    work(job: -> { raise IOError }, server: rescuing)
    assert_ended
  end

  def test_middleware_replaces_the_failed_job_by_an_equal_one
    work(job: -> { raise IOError }, server: rescuing { enqueue })
    assert_waiting
  end

  def test_middleware_skips_the_job
    work(server: proc {})
    assert_ended
  end

  def test_the_job_skips_its_retry
    fail_job(Sidekiq::JobRetry::Skip)
    assert_ended
  end

  def test_the_job_throws
    work(job: -> { throw :done }, server: ->(rest, _) { catch(:done) { rest.call } })
    assert_ended
  end

  def test_middleware_fails_or_runs_the_job_in_a_fiber
    each_case(proc { raise IOError }, proc { |rest| rest.call.then { raise IOError } }) do |server|
      assert_raises(IOError) { work(server:) }
      assert_waiting
    end
    setup
    fail_job(server: proc { |rest| Fiber.new { rest.call }.resume })
    assert_waiting
  end

  # Sidekiq's own middleware does so with an iterable job that is interrupted.
  def test_middleware_puts_the_job_back
    ways = [->(item) { Sidekiq::Client.push(item) }, ->(item) { retries.schedule(Time.now + 600, item) }]
    each_case(*ways.flat_map { |way| [rescuing(&way), ->(_, item) { way.call(item) }] }) do |server|
      work(job: -> { raise IOError }, server:)
      assert_waiting
    end
  end

  def test_middleware_postpones_the_job_by_perform_in
    later = ->(item) { Object.const_get(item["class"]).perform_in(500, *item["args"]) }
    each_case(*%i[server inner].product([rescuing(&later), ->(_, item) { later.call(item) }])) do |place, step|
      work(job: -> { raise IOError }, place => step)
      assert_waiting
      Sidekiq::ScheduledSet.new.first.add_to_queue
      STEPS.clear && test_success
    end
  end

  def test_a_shutdown_restores_a_lock_that_ended_at_the_start
    each_case(:until_executing, :until_and_while_executing) do |strategy|
      queue.clear && use_strategy(strategy) && enqueue
      worker = processor
      STEPS[:job] = lambda do
        fetch = Sidekiq::BasicFetch.new(SIDEKIQ_6 ? {queues: ["default"]} : CONFIG.default_capsule)
        on_other_thread { fetch.bulk_requeue([worker.job], *([{}] if SIDEKIQ_6)) }
      end
      worker.send(:process_one)
      assert_waiting
      work(job: nil)
      assert_ended
    end
  ensure
    use_strategy(:until_executed)
  end

  def test_a_crash_before_or_after_the_job_would_leave_a_short_lock
    left = []
    note = -> { left.push(holder.remaining).size }
    fail_job(server: proc { |rest| note.call && rest.call }, retry_in: note)
    assert_equal([true, true], left.map { _1 <= 30 })
  end

  def test_the_class_is_missing
    change("class" => "Gone")
    assert_raises(NameError) { work }
    assert_waiting
  end

  def test_the_class_is_no_longer_unique
    change("lock" => nil) && work
    assert_ended
  end

  def test_a_payload_without_terms
    forget_terms = -> { redis.lset("queue:default", 0, queue.first.value.sub("fencelock_terms", SecureRandom.hex)) }
    each_case(nil, proc { raise IOError }) do |server|
      forget_terms.call && fail_job(server:)
      assert_waiting
      poll
      forget_terms.call && work(server: proc {})
      assert_ended
    end
  end

  def test_the_retry_cannot_be_stored
    redis.set("retry", "no set")
    assert_match(/WRONGTYPE/, assert_raises(StandardError) { work(job: -> { raise IOError }) }.message)
    redis.del("retry")
    assert_ended
  end

  def test_a_shutdown_keeps_the_lock_whatever_the_job_makes_of_it
    each_case(->(error) { raise error }, ->(_) { raise IOError }, ->(_) {}) do |handler|
      started = Queue.new
      STEPS[:job] = lambda do
        started.push(true) && sleep
      rescue Sidekiq::Shutdown => e
        handler.call(e)
      end
      worker = processor.tap(&:start)
      Timeout.timeout(HANG_LIMIT) { started.pop }
      worker.job.requeue
      worker.kill(true)
      assert_waiting
    end
  end

  def test_client_middleware_drops_a_new_job_or_a_retry
    each_case(proc {}, proc { |rest| rest.call && nil }) do |client|
      fail_job(client:)
      poll
      assert_ended
      enqueue
      assert_ended
    end
  end

  def test_a_retry_cannot_be_pushed
    fail_job(client: proc { raise IOError })
    assert_raises(IOError) { poll }
    assert_ended
  end

  def test_the_api_removes_a_queued_job
    each_case(-> { queue.first.delete }, -> { queue.clear }, -> { queue.public_send("💣") }) do |remove|
      remove.call
      assert_ended
    end
    assert_empty Sidekiq::Queue.all + redis.keys("queue:*")
  end

  def test_the_api_removes_a_retry
    ways = [-> { _1.first.delete }, -> { _1.first.kill }, :clear, :kill_all, -> { _1.public_send("💣") }]
    ways << ->(set) { set.pop_each { nil } } if retries.respond_to?(:pop_each)
    ways << ->(set) { set.remove_job(set.first) { nil } } if retries.respond_to?(:remove_job)
    each_case(*ways) do |remove|
      fail_job && retries.then(&remove)
      assert_ended
    end
  end

  def test_the_api_moves_a_retry
    each_case(-> { _1.first.retry }, -> { _1.first.add_to_queue }, :retry_all) do |move|
      fail_job && retries.then(&move)
      assert_waiting
    end
    fail_job && retries.first.reschedule(Time.now + (100 * 86_400))
    assert_waiting 149
  end

  def test_a_dead_job_is_queued_again
    each_case(:retry, ->(dead) { Sidekiq::Client.push(dead.item) && dead.delete }) do |revive|
      change("retry" => 0) && fail_job
      Sidekiq::DeadSet.new.first.then(&revive)
      assert_waiting
    end
  end

  unless SIDEKIQ_6
    def test_a_block_of_the_job_discards_or_kills_it
      each_case(%i[discard], %i[kill], %i[kill discard]) do |first, second|
        fail_job(retry_in: -> { first }, exhausted: -> { second })
        assert_ended
      end
    end
  end
end

class TestPlainJobEndings < Minitest::Test
  include Endings

  def job = PlainJob

  def test_a_job_that_enqueues_itself_gets_a_warning
    warnings = []
    Sidekiq.logger.define_singleton_method(:warn) { |text| warnings << text }
    work(job: -> { enqueue })
    assert_match(/#{@lock}.*until_and_while_executing/, warnings.join)
    assert_ended
  ensure
    Sidekiq.logger.singleton_class.remove_method(:warn)
  end

  def test_middleware_skips_an_inline_job
    queue.clear
    STEPS[:server] = proc {}
    job.perform_inline(@argument)
    assert_ended
  end

  def test_middleware_drops_one_job_of_a_bulk
    queue.clear
    STEPS[:client] = ->(rest, item) { rest.call.then { item unless item["args"] == [@argument] } }
    job.perform_bulk([[@argument], [@argument, 2]])
    assert_equal [1, nil], [waiting, holder]
  end

  def test_clear_leaves_no_lock_of_the_jobs_that_arrive_meanwhile
    push = -> { Array.new(300) { job.perform_async(@argument, _1) }.compact }
    producer = Thread.new { push.call }
    queue.clear while producer.alive?
    producer.join && queue.clear
    assert_equal 300, push.call.size
  end
end

class TestWrappedJobEndings < Minitest::Test
  include Endings

  def job = WrappedJob
end

class TestUniqueJobEndings < Minitest::Test
  include Endings

  def job = UniqueJob

  def test_perform_now_leaves_the_lock_of_the_queued_copy
    queued = queue.clear && enqueue
    2.times { queued.perform_now }
    assert_waiting
    test_success
    queued.perform_now
    assert_ended
  end

  def test_a_test_clears_the_fake_queues
    require "sidekiq/testing"
    queue.clear && Sidekiq::Testing.fake!
    [-> { Sidekiq::Worker.clear_all }, -> { ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper.clear }].each do |way|
      assert enqueue && holder
      way.call
      assert_ended
    end
  ensure
    Sidekiq::Testing.disable!
  end
end
