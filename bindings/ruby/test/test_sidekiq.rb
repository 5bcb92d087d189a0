# frozen_string_literal: true

require "socket"
require_relative "servers"
ENV["REDIS_URL"] = Servers.url
require_relative "sidekiq_jobs"
require "active_support/core_ext/integer/time"

# Unique jobs, enqueued here and run by real Sidekiq processes.
class TestSidekiq < Minitest::Test
  include Servers

  # The shutdown timeout (-t) is longer than a fetch. Otherwise Sidekiq can lose the job that it returns to the queue.
  def self.start_worker(queue, env = {}, threads: 3)
    spawn(env, RbConfig.ruby, "-rlogger", "-e", 'require "sidekiq/cli"; Sidekiq::CLI.instance.tap(&:parse).run', "--",
          "-r", "#{__dir__}/sidekiq_jobs.rb", "-q", queue, "-c", threads.to_s, "-t", "4", out: File::NULL)
  end

  def self.stop_worker(pid, signal = "KILL") = Process.kill(signal, pid) && Process.wait(pid)

  start_worker("default").then { |pid| Minitest.after_run { stop_worker(pid) } }

  def redis = @redis ||= Redis.new(url: Servers.url)

  def locks = @locks ||= Fencelock.connect(Sidekiq)

  def teardown = locks.close

  # Returns the fencing token of the job that has begun.
  def started = redis.blpop("started:#{name}", timeout: HANG_LIMIT).last.to_i

  def order(what) = redis.rpush("order:#{name}", what)

  def entries(set) = set.select { |entry| entry.value.include?(%("#{name}")) }

  def await(set) = eventually { entries(set).any? }.then { entries(set).first }

  # A job in a queue that no worker reads.
  def parked(job = Executed, **options) = job.set(queue: name, **options)

  def holder(entry) = locks.inspect_lock(entry.item["fencelock_lock"]).holders.first

  # Whether a duplicate would be accepted. The probe is scheduled far ahead, and deleted at once.
  def free?(job) = job.perform_in(600, name)&.then { |jid| Sidekiq::ScheduledSet.new.find_job(jid).delete }

  # Starts a worker whose lock server is unreachable. Once `count` jobs wait, yields its pid and the server's socket.
  def with_waiting_jobs(count)
    socket, log = %w[sock log].map { |ending| "#{Servers.folder}/#{name.hash}.#{ending}" }
    worker = self.class.start_worker(name, {"LOCKS_URL" => "unix://#{socket}", "LOCKS_LOG" => log}, threads: count)
    eventually do
      assert_empty entries(Sidekiq::RetrySet.new), "a retry can't be stored if Sidekiq's Redis is away too"
      File.exist?(log) && File.read(log).scan(/job (\S+) waits for the server/).uniq.size == count
    end
    yield worker, socket
  ensure
    self.class.stop_worker(worker) if worker && Process.wait(worker, Process::WNOHANG).nil?
  end

  # Forwards connections from a Unix socket to the server while the block runs.
  def relaying(socket)
    relay = Thread.new do
      Socket.unix_server_loop(socket) do |near|
        far = TCPSocket.new("127.0.0.1", URI(Servers.url).port)
        [[near, far], [far, near]].each { |ends| Thread.new { IO.copy_stream(*ends) }.report_on_exception = false }
      end
    end
    yield
  ensure
    relay.kill.join
  end

  def test_a_fetched_job_waits_through_an_outage
    [Executed, Executing, Alone, Both].each { |job| assert parked(job).perform_async(name) }
    assert Active.set(queue: name).perform_later(name)
    with_waiting_jobs(5) do |_, socket|
      relaying(socket) do
        assert_equal 4, Array.new(5) { started }.count(&:positive?), "all but :until_executing hold a lock"
        5.times { order "end" }
        eventually { Active.set(queue: "#{name}-unread").perform_later(name) }
      end
    end
  end

  def test_a_worker_that_stops_in_an_outage_returns_its_jobs
    parked.perform_async(name)
    Active.set(queue: name).perform_later(name)
    with_waiting_jobs(2) do |worker|
      Process.kill("TERM", worker)
      eventually { Sidekiq::Queue.new(name).size == 2 }
    end
    Sidekiq::Queue.new(name).each { |entry| assert_operator holder(entry).remaining, :>, 86_000 if entry["lock"] }
  end

  def test_a_push_that_fails_frees_the_lock
    redis.set("queue:#{name}", "no list")
    assert_match(/WRONGTYPE/, assert_raises(StandardError) { parked.perform_async(name) }.message)
    bulk = {"class" => Executed, "queue" => name, "args" => [[name, 1], [name, 2]]}
    assert_raises(StandardError) { Sidekiq::Client.push_bulk(bulk.dup) }
    redis.del("queue:#{name}")
    assert parked.perform_async(name)
    assert_equal 2, Sidekiq::Client.push_bulk(bulk).compact.size
    Sidekiq::Queue.new(name).each { |entry| assert_operator holder(entry).remaining, :>, 86_000 }
  end

  def test_a_process_that_dies_before_its_push_leaves_a_short_lock
    [-> { parked.perform_async(name) }, -> { Active.set(queue: name).perform_later(name) }].each do |enqueue|
      before = redis.keys("*uniq*")
      Process.wait(fork { Sidekiq::Client.define_method(:atomic_push) { |*| exit!(0) } && enqueue.call })
      left = (redis.keys("*uniq*") - before).grep(/\A(uniquejobs|activejob)[\w:]*\h{32}\z/)
      assert_equal([true], left.map { |key| redis.pttl(key).between?(1, 10_000) })
    end
  end

  def test_a_job_that_ends_before_its_push_returns_leaves_no_lock
    client = Sidekiq::Client.new
    pool = client.redis_pool
    finish = -> { started && order("end") && eventually { free?(Executed) } }
    client.redis_pool = pool.dup
    client.redis_pool.define_singleton_method(:with) { |&write| pool.with(&write).tap { finish.call } }
    SidekiqUniqueJobs.client = locks
    assert client.push("class" => Executed, "args" => [name])
    assert free?(Executed)
  ensure
    SidekiqUniqueJobs.client = nil
  end

  def test_a_running_job_has_a_lease_of_30_seconds
    Executed.perform_in(600, name)
    entry = await(Sidekiq::ScheduledSet.new).tap(&:add_to_queue)
    started
    assert_equal 30, holder(entry).ttl
  ensure
    order "end"
  end

  def test_until_executed_lasts_from_the_enqueue_to_the_end
    assert Executed.perform_async(name)
    refute free?(Executed)
    assert_predicate started, :positive?
    refute free?(Executed)
    assert parked.perform_async(name), "another queue is another job"
    order "end"
    eventually { free?(Executed) }
  end

  def test_no_duplicate_slips_in_while_a_worker_takes_the_lock_over
    30.times do
      eventually { Executed.perform_async(name) }
      refute Executed.perform_async(name) until redis.lpop("started:#{name}")
      order "end"
    end
  end

  def test_one_of_many_processes_enqueues
    children = Array.new(4) { fork { exit!(Array.new(20) { parked.perform_async(name, _1) }.compact.size) } }
    assert_equal(20, children.sum { |child| Process.wait2(child).last.exitstatus })
  end

  def test_a_retry_keeps_the_lock_and_a_death_frees_it
    Executed.perform_async(name)
    started && order("fail")
    failed = await(Sidekiq::RetrySet.new)
    eventually { holder(failed).remaining > 86_000 }
    refute free?(Executed)
    failed.retry
    started && order("fail")
    await(Sidekiq::RetrySet.new).kill
    assert free?(Executed)

    Fragile.perform_async(name)
    started && order("fail")
    eventually { free?(Fragile) }
  end

  def test_a_job_that_ends_leaves_the_lock_of_a_newer_one
    Executed.perform_in(600, name)
    older = await(Sidekiq::ScheduledSet.new)
    locks.force_release(older.item["fencelock_lock"])
    newer = Executed.perform_in(700, name)
    older.add_to_queue
    assert_equal 0, started
    order "fail"
    await(Sidekiq::RetrySet.new).retry
    started && order("end")
    # The worker has three threads. Once all of them run other jobs, the older job has finished.
    3.times { Alone.perform_async(name, _1) }.times { started }.times { order "end" }
    assert_equal "queued job #{newer}", holder(older).label
  end

  def test_a_crashed_worker_frees_the_lock_within_seconds
    worker = self.class.start_worker(name)
    parked.perform_async(name)
    started
    refute parked.perform_async(name)
    self.class.stop_worker(worker)
    eventually { parked.perform_async(name) }
  end

  def test_a_worker_that_stops_leaves_the_lock_with_the_job
    worker = self.class.start_worker(name)
    jid = parked.perform_async(name)
    started
    self.class.stop_worker(worker, "TERM")
    assert_equal "queued job #{jid}", holder(await(Sidekiq::Queue.new(name))).label
  end

  def test_a_scheduled_job_has_its_lock_until_its_time_and_its_ttl
    Chosen.perform_in(600, name, 1)
    refute Chosen.perform_async(name, 2)
    scheduled = await(Sidekiq::ScheduledSet.new)
    assert_in_delta 660, holder(scheduled).remaining, 31
    scheduled.add_to_queue
    started && order("end")
    eventually { free?(Chosen) }
  end

  def test_a_lock_may_last_for_days
    Executed.set(lock_ttl: 200_000).perform_in(300_000, name)
    scheduled = await(Sidekiq::ScheduledSet.new)
    assert_in_delta 500_000, holder(scheduled).remaining, 100
    scheduled.add_to_queue
    assert_predicate started, :positive?
    order "fail"
    eventually { holder(await(Sidekiq::RetrySet.new)).remaining > 200_000 }
    assert_in_delta 200_600, holder(scheduled).remaining, 100
    await(Sidekiq::RetrySet.new).delete
    assert free?(Executed)
  end

  def test_deleting_a_job_that_has_left_its_set_frees_no_lock
    parked.perform_in(600, name)
    stale = await(Sidekiq::ScheduledSet.new).tap(&:add_to_queue).tap(&:delete)
    assert_equal "queued job #{stale.jid}", holder(stale)&.label, "[broken promise] a queued job has lost its lock"
  end

  def test_each_way_to_delete_a_scheduled_job_frees_its_lock
    set = Sidekiq::ScheduledSet.new
    [-> { set.delete(_1.score, _1.jid) }, -> { set.delete_by_jid(_1.score, _1.jid) },
     -> { set.delete_by_value(set.name, _1.value) }].each do |delete|
      assert Executed.perform_in(600, name)
      assert_nil holder(await(set).tap(&delete))
    end
  end

  def test_until_executing_and_until_expired
    Executing.perform_async(name)
    started
    assert free?(Executing)
    order "end"
    Expired.perform_async(name)
    started && order("end")
    Expired.perform_async(name, 2) && started && order("end")
    refute free?(Expired)
  end

  def test_while_executing_refuses_a_second_run
    2.times { assert Alone.perform_async(name) }
    assert_predicate started, :positive?
    await(Sidekiq::DeadSet.new)
    order "end"
    assert_equal 0, redis.llen("started:#{name}")
  end

  def test_while_executing_waits_for_its_own_earlier_run
    parked(Alone).perform_async(name)
    item = await(Sidekiq::Queue.new(name)).item
    running = "#{item["fencelock_lock"]}:run"
    earlier = locks.lock(running, label: "running job #{item["jid"]}").acquire
    redis.lpush("queue:default", JSON.generate(item))
    eventually { locks.inspect_lock(running).waiters == 1 }
    earlier.release
    started && order("end")
  end

  def test_a_periodic_job_waits_for_its_own_interrupted_run_and_for_no_other
    ran = -> { redis.blpop("ran:#{name}", timeout: HANG_LIMIT).last }
    stopping = self.class.start_worker(name)
    jid = Periodic.set(queue: name, retry: false).perform_async(name)
    started
    Periodic.perform_async(name)
    assert_equal "false", ran.call

    # Sidekiq does the same at a shutdown: it returns the job to a queue, and only then ends the run by an error.
    Sidekiq::Client.push("class" => Periodic, "args" => [name], "jid" => jid)
    eventually { redis.exists?("waiting:#{name}", "ran:#{name}") }
    order "fail"
    order "end"
    assert_equal "true", ran.call, "[broken promise] the work of a requeued job was dropped"
  ensure
    self.class.stop_worker(stopping)
  end

  def test_a_bulk_whose_hash_has_no_braces
    jids = Sidekiq::Client.push_bulk("class" => Executed, "queue" => name, "args" => [[1], [1], [2]])
    assert_equal 2, jids.compact.size
    jobs = [1, 2].map { Wrapped.new(_1).tap { |job| job.queue_name = name } }
    # Rails 7.1 has added this call, for which Sidekiq's adapter writes such a hash.
    ActiveJob.respond_to?(:perform_all_later) ? ActiveJob.perform_all_later(jobs) : jobs.each(&:enqueue)
    assert_equal 4, Sidekiq::Queue.new(name).size
  end

  def test_until_and_while_executing
    Both.perform_async(name)
    started
    assert Both.perform_async(name)
    second = await(Sidekiq::ScheduledSet.new)
    refute Both.perform_async(name)
    order "end"
    eventually { locks.inspect_lock("#{second.item["fencelock_lock"]}:run").holders.empty? }
    second.add_to_queue
    started && order("end")
  end

  def test_perform_inline_locks_a_subclass_with_a_prepended_module
    held = []
    record = -> { held << Fencelock.job_lease&.held? }
    [Executed, Alone, Both].each do |parent|
      job = Object.const_set("Inline#{parent}", Class.new(parent) { define_method(:perform) { |_| record.call } })
      job.prepend(Module.new { define_method(:perform) { |key| record.call && super(key) } })
      2.times { assert job.perform_inline(name) }
    end
    assert_equal [true] * 12, held
  end

  def test_a_job_of_another_application_is_pushed
    job = {"class" => "Elsewhere", "queue" => name, "args" => []}
    assert Sidekiq::Client.push(job.dup)
    assert_equal [true, false], Array.new(2) { !Sidekiq::Client.push(job.merge("lock" => "until_executed")).nil? }
  end

  def test_equal_hashes_have_one_lock
    assert parked.perform_async({"a" => 1, "b" => [{"c" => 2, "d" => 3}]})
    refute parked.perform_async({"b" => [{"d" => 3, "c" => 2}], "a" => 1})
    Wrapped.set(queue: name).perform_later(a: 1, b: :two)
    Wrapped.set(queue: name).perform_later(b: :two, a: 1)
    assert_equal 2, Sidekiq::Queue.new(name).size
  end

  def test_sorted_arguments_keep_the_lock_names_of_earlier_releases
    parked.perform_async(17, "#<Text:0x1f>", {"a" => nil, "b" => 1.5})
    Wrapped.set(queue: name).perform_later(1.year + 1.day, a: 1, b: :two)
    digests = Sidekiq::Queue.new(name).map do |entry|
      arguments = entry["wrapped"] ? entry.args.first["arguments"] : entry.args
      [Digest::SHA256.hexdigest(JSON.generate([name, nil, arguments]))[0, 32], entry["fencelock_lock"][-32..]]
    end
    assert_equal [2, digests.map(&:first)], [digests.size, digests.map(&:last)]
  end

  def test_an_object_that_is_written_with_its_address_is_refused
    job = Class.new(Executed) { def self.lock_args(_) = [{"user" => Object.new}] }
    Object.const_set(:ByObject, job)
    assert_match(/its id/, assert_raises(Fencelock::InvalidArgumentError) { parked(job).perform_async(1) }.message)
  end

  def test_actions_on_a_conflict
    parked.perform_async(name)
    error = assert_raises(SidekiqUniqueJobs::Conflict) { parked(on_conflict: "raise").perform_async(name) }
    assert_match(/\AItem with the key: \S+ is already scheduled or processing/, error.message)
    assert_nil parked(on_conflict: "reject").perform_async(name)
    assert_equal 1, entries(Sidekiq::DeadSet.new).size
    newer = parked(on_conflict: "replace").perform_async(name)
    assert_equal [newer], Sidekiq::Queue.new(name).map(&:jid)

    assert_nil parked(on_conflict: "reschedule", schedule_in: 600).perform_async(name)
    await(Sidekiq::ScheduledSet.new).add_to_queue
    assert_equal 1, Sidekiq::Queue.new(name).size
    Sidekiq::Queue.new(name).clear
    await(Sidekiq::ScheduledSet.new).add_to_queue
    assert_equal 1, Sidekiq::Queue.new(name).size
  end

  def test_replace_finds_its_job_without_reading_the_backlog
    sent = -> { redis.info["total_net_output_bytes"].to_i }
    [Executed, Expired].each do |job|
      older = parked(job).perform_async(name)
      redis.lpush("queue:#{name}", Array.new(12_000) { JSON.generate("class" => "Other", "args" => ["x" * 100]) })
      before = sent.call
      assert parked(job, on_conflict: "replace").perform_async(name)
      assert_operator sent.call - before, :<, 200_000
      refute_includes redis.lindex("queue:#{name}", -1), older
      Sidekiq::Queue.new(name).clear
    end
  end

  def test_a_duplicate_waits_for_its_lock_timeout
    parked(lock_ttl: 3).perform_async(name)
    assert parked(lock_timeout: HANG_LIMIT).perform_async(name)
  end

  def test_the_test_modes_of_sidekiq_need_no_server
    program = 'require "sidekiq/testing"; exit Array.new(2) { Executed.perform_async(1) }.all?'
    assert system({"REDIS_URL" => Servers::NOWHERE}, RbConfig.ruby, "-r#{__dir__}/sidekiq_jobs.rb", "-e", program)
  end

  def test_wrong_options_are_refused
    [{lock: "never"}, {on_conflict: "shrug"}, {lock_ttl: -1}, {lock_ttl: "soon"}, {lock_limit: 2},
     {lock_args_method: "missing"}].each do |options|
      error = assert_raises(Fencelock::InvalidArgumentError) { parked(**options).perform_async(name) }
      assert_match(/#{options.keys.first}|missing/, error.message)
    end
  end

  def test_a_server_that_is_down_raises_the_error_of_sidekiq
    SidekiqUniqueJobs.client = Servers::NOWHERE
    library = Sidekiq::VERSION.to_i >= 7 ? RedisClient : Redis
    assert_raises(library::CannotConnectError) { parked.perform_async(name) }
  ensure
    SidekiqUniqueJobs.client = nil
  end

  def test_a_pool_that_has_selected_another_database_is_refused
    pool = ConnectionPool.new { Redis.new(url: Servers.url).tap { _1.call("SELECT", 3) } }
    assert_raises(Fencelock::InvalidArgumentError) { Sidekiq::Client.via(pool) { parked.perform_async(name) } }
  end

  def test_a_full_server_raises_the_error_of_sidekiq_which_also_passes_as_an_outage
    SidekiqUniqueJobs.client = Servers.url("--maxmemory", "1")
    is_new = Sidekiq::VERSION.to_i >= 7
    library, original = is_new ? [RedisClient, RedisClient::OutOfMemoryError] : [Redis, Redis::CommandError]
    [original, library::CannotConnectError, library::CannotConnectError.superclass].each do |rescued|
      error = assert_raises(rescued) { parked.perform_async(name) }
      assert_kind_of rescued, error
      assert_match(/\AOOM command not allowed when used memory > 'maxmemory'\. lock /, error.message)
    end
    refute_operator library::CannotConnectError, :===, original.new("of another call")
  ensure
    SidekiqUniqueJobs.client = nil
  end

  def test_the_options_of_sidekiq_in_an_active_job
    2.times { Wrapped.perform_later(name) }
    started && order("fail")
    again = await(Sidekiq::ScheduledSet.new)
    Wrapped.perform_later(name)
    assert_match(/\Aqueued/, holder(again).label)
    again.add_to_queue
    started && order("end")
    eventually { holder(again).nil? }
    assert_equal 0, redis.llen("started:#{name}")
  end

  def test_a_unique_active_job_keeps_its_lock_through_a_retry_of_sidekiq
    assert Active.perform_later(name)
    started && order("fail")
    failed = await(Sidekiq::RetrySet.new)
    refute Active.perform_later(name)
    failed.kill
    assert Active.set(queue: name).perform_later(name)
  end
end
