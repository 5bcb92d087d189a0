# frozen_string_literal: true

$LOAD_PATH.unshift(File.expand_path("../lib", __dir__))
require "fencelock"
require "minitest/autorun"
require "socket"
require "stringio"
require "timeout"
require "tmpdir"
require_relative "hang_limit"
require_relative "thread_cache"

# Tests the public API on the file backend, which needs no server.
class TestFencelock < Minitest::Test
  include Watchdog

  def setup
    @folder = Dir.mktmpdir
    @client = Fencelock.connect("file:#{@folder}/locks")
  end

  def teardown
    @client.close
    FileUtils.remove_entry(@folder)
  end

  def lock(**options) = @client.lock("a", ttl: LONG_TIME, **options)

  def await_waiters(count)
    sleep 0.001 until @client.inspect_lock("a").waiters == count
  end

  def test_a_lock_is_held_for_the_length_of_a_block
    first = lock.synchronize do |lease|
      assert_predicate lease, :held?
      assert_nil lock.try_acquire
      lease.fence
    end
    assert_operator lock.synchronize(&:fence), :>, first
    assert_equal "no paper", (assert_raises(RuntimeError) { lock.synchronize { raise "no paper" } }).message
    lock.try_acquire.release
  end

  def test_the_examples_of_the_api_documentation_work
    %w[client lock lease leases].each do |name|
      comment = File.read("#{__dir__}/../lib/fencelock/#{name}.rb")[/# @example\n((?: *#.*\n)+)/, 1]
      scope = binding.tap { _1.local_variable_set(:client, @client) }
      assert_output(/\Awriting with fencing token \d+\n\z/) { scope.eval(comment.gsub(/^ *#/, ""), "#{name}.rb") }
    end
  end

  # Sleeps without a release of Ruby's global lock, as a busy extension does.
  module Busy
    extend FFI::Library
    ffi_lib FFI::Library::LIBC
    attach_function :usleep, [:uint], :int
  end

  # Acquires a lock with a TTL of 3 s. The interpreter stalls once for 3.1 s, when `method` is called after the grant.
  def acquire_with_stall(method)
    stalls = [3_100_000]
    trace = TracePoint.new(:call) { |call| Busy.usleep(stalls.pop) if call.method_id == method && stalls.any? }
    lease = trace.enable(target_thread: Thread.current) { lock(ttl: 3, renew: false).acquire(timeout: LONG_TIME) }
    assert_empty stalls
    lease
  end

  def test_a_lease_that_ends_before_its_thread_runs_is_not_returned
    Fencelock.logger = nil
    lease = acquire_with_stall(:accept)
    assert_predicate lease, :held?, "[broken promise] acquire has returned a lease that had ended"
    lease.release

    holder = lock.acquire
    waiter = Thread.new { acquire_with_stall(:await_call).held? }
    # A place in the queue is not enough: a grant during the first native call would end the acquire without a wait.
    sleep 0.001 until waiter.backtrace_locations.any? { _1.base_label == "wait" }
    holder.release
    assert waiter.value, "[broken promise] acquire has returned a lease that had ended"
  end

  def test_a_lease_is_released_once
    lease = lock.acquire
    lease.release
    refute_predicate lease, :held?
    assert_raises(Fencelock::NotHeldError) { lease.release }
    assert_raises(Fencelock::NotHeldError) { lease.check }
  end

  # Makes a call hang that would only notice its completion at the next poll.
  def disable_polling(events)
    events.instance_variable_get(:@readable).define_singleton_method(:wait_readable) { |*| super(LONG_TIME) }
    patient = Module.new { def wait_for(_) = super(LONG_TIME) }
    events.define_singleton_method(:call) { |number| super(number).extend(patient) }
  end

  # On PostgreSQL, each release completes by an event, and the event thread usually reads that first.
  def test_a_release_on_postgresql_ends_with_its_answer
    IO.popen([ENV.fetch("FENCELOCK_TESTSERVER"), "postgres"], "r+") do |server|
      client = Fencelock.connect(server.gets.chomp)
      leases = Array.new(40) { client.lock("a#{_1}", ttl: LONG_TIME).acquire }
      disable_polling(client.events)
      leases.each(&:release)
      assert_empty client.inspect_lock("a39").holders
      client.close
    end
  end

  def test_an_interrupted_release_on_postgresql_leaves_no_call_behind
    IO.popen([ENV.fetch("FENCELOCK_TESTSERVER"), "postgres"], "r+") do |server|
      client = Fencelock.connect(server.gets.chomp)
      calls = []
      client.events.define_singleton_method(:await) do |call|
        # An acquire also ends by `await`, when its call is complete.
        call.completed? ? super(call) : (calls << call) && raise(Timeout::Error)
      end
      [client.lock("a"), client.lock_all("b", "c")].each do |locks|
        # A release that is answered before its caller waits has no wait to interrupt.
        assert_raises(Timeout::Error) { 100.times { locks.acquire.release } }
      end
      calls.each(&:wait)
      sleep 0.001 until client.events.instance_variable_get(:@calls).empty?
      assert_empty client.list
      client.close
    end
  end

  def test_a_lease_is_released_in_a_signal_handler
    lease = lock.acquire
    before = trap("USR1") { lease.release }
    Process.kill("USR1", Process.pid)
    lock.synchronize { refute_predicate lease, :held? }
  ensure
    trap("USR1", before || "DEFAULT")
  end

  def test_a_forked_process_logs_a_loss
    reader, writer = IO.pipe
    lock.synchronize { nil }
    child = fork do
      Fencelock.instance_variable_set(:@logger, Logger.new(writer))
      lock(ttl: 0.05, renew: false).acquire.on_lost { nil }
      # The parent kills this process once it has read the log.
      sleep
    end
    assert_match(/lease lost/, reader.readpartial(1000))
  ensure
    Process.kill("KILL", child)
    Process.wait(child)
  end

  # Otherwise an exit would hang if it came while a log message is being written.
  def test_ruby_can_end_the_threads_of_a_forked_process_that_log
    reader, writer = IO.pipe
    lock.synchronize { nil }
    child = fork do
      Fencelock.logger.define_singleton_method(:add) do |*|
        Thread.current.raise("meant")
        writer.puts "deferred"
      rescue RuntimeError
        writer.puts "interrupted"
      end
      @kept = lock(ttl: 0.05, renew: false).acquire
      sleep
    end
    assert_equal "interrupted\n", reader.gets
  ensure
    Process.kill("KILL", child)
    Process.wait(child)
  end

  def test_an_asynchronous_exception_leaves_the_queue
    holder = lock.acquire
    assert_raises(Timeout::Error) { Timeout.timeout(0.05) { lock.acquire } }
    waiter = Thread.new { lock.acquire }
    await_waiters(1)
    waiter.kill.join
    await_waiters(0)
    holder.release
    lock.synchronize(timeout: 0) { nil }
  end

  def test_a_timeout_at_any_moment_leaves_nothing
    200.times do |round|
      Timeout.timeout((round + 1) / 100_000.0) { loop { lock.synchronize { nil } } }
    rescue Timeout::Error
      lock.synchronize { nil }
    end
  end

  def test_waiting_threads_block_no_others_and_acquire_in_order
    order = []
    threads = lock.synchronize do
      Array.new(20) do |number|
        Thread.new { lock.synchronize { order << number } }.tap { await_waiters(number + 1) }
      end
    end
    threads.each(&:join)
    assert_equal (0...20).to_a, order
  end

  def test_a_timeout_names_the_lock
    lock.acquire
    late = assert_raises(Fencelock::AcquireTimeoutError) { lock.acquire(timeout: 0.05) }
    assert_predicate late, :retryable?
    assert_equal "a", late.lock
  end

  def test_a_test_can_raise_each_error
    Fencelock::Error.subclasses.each do |kind|
      assert_equal kind.name, assert_raises(kind) { raise kind }.message
      assert_equal "simulated", assert_raises(kind) { raise kind, "simulated" }.message
      refute_predicate kind.new, :ambiguous?
    end
    assert_equal 4, Fencelock::LockLostError.new.code
  end

  def test_a_loss_is_reported_with_its_reason
    reported = Thread::Queue.new
    lease = lock(max_hold: 0.1).acquire
    lease.on_lost { |reason| reported << [reason, lease.lost_reason] }
    assert_equal %i[max_hold max_hold], reported.pop
    assert_equal :max_hold, assert_raises(Fencelock::LockLostError) { lease.release }.reason
  end

  def test_a_failed_release_of_a_set_hides_no_loss_and_stops_no_other
    all = @client.lock_all(%w[a b c d].map { |name| @client.lock(name, ttl: 600) })
    assert_raises(Fencelock::LockLostError) do
      all.synchronize do |_, second|
        second.release
        @client.force_release("c")
      end
    end
    assert_empty(%w[a b c d].flat_map { |name| @client.inspect_lock(name).holders })
  end

  def test_a_block_may_release_its_lease
    [lock, @client.lock_all(lock, @client.lock("b"))].each do |scope|
      assert_equal(:paid, scope.synchronize { |first, *| first.release || :paid })
    end
  end

  def test_break_does_not_hide_a_loss
    {"a" => lock, "b" => @client.lock_all(lock, @client.lock("b"))}.each do |name, scope|
      assert_raises(Fencelock::LockLostError) do
        scope.synchronize do |*leases|
          @client.force_release(name)
          break assert_raises(Fencelock::LockLostError) { leases.last.renew }
        end
      end
      assert_equal(:done, scope.synchronize { break :done })
    end
  end

  # Forgets 20 leases, each with its own client, as Ruby's conservative GC may keep any one object alive. Returns the
  # clients that are left once most of the leases have been collected.
  def forget_leases(**options)
    leases, clients = Array.new(2) { ObjectSpace::WeakMap.new }
    Thread.new do
      20.times do |number|
        client = clients[number] = Fencelock.connect("file:#{@folder}/locks")
        leases[number] = client.lock("lost-#{number}", ttl: LONG_TIME, **options).acquire
      end
    end.join
    GC.start until leases.keys.size < 5
    clients
  end

  def test_a_forgotten_lease_lasts_until_its_client_closes_and_a_warning_names_it
    log = StringIO.new
    Fencelock.logger = Logger.new(log)
    # A loss callback must keep its lease alive.
    Thread.new { @client.lock("kept").acquire.on_lost { nil } }.join
    clients = forget_leases
    GC.start || sleep(0.01) until log.string.match?(/discarded.*"lost-\d+"/)
    3.times { GC.start }
    assert_equal [20, 20], [clients.keys.size, @client.list("lost-*").size]
    clients.each_value(&:close)
    assert_empty @client.list("lost-*")
    refute_match(/discarded.*lock="kept"/, log.string)
  ensure
    Fencelock.logger = Logger.new($stderr, level: Logger::WARN)
  end

  def test_a_forgotten_lease_without_renewal_keeps_its_lock_but_not_its_client
    Fencelock.logger = nil
    clients = forget_leases(renew: false)
    GC.start || sleep(0.01) until clients.keys.size < 10
    assert_equal 20, @client.list("lost-*").size
  end

  def test_the_logger_may_be_changed_while_it_writes
    steps = Queue.new
    slow = Logger.new(nil)
    slow.define_singleton_method(:add) do |*|
      steps << :begun
      sleep(0.05)
      steps << :ended
    end
    Fencelock.logger = slow
    lock(max_hold: 0.05).acquire
    steps.pop
    Fencelock.logger = nil
    assert_equal :ended, Array.new(steps.size) { steps.pop }.last
  ensure
    Fencelock.logger = Logger.new($stderr, level: Logger::WARN)
  end

  # Yields a function that runs its block as a job, first by `once` and then by `every`. Returns the job's log lines.
  def job_warnings(name)
    Fencelock.logger = Logger.new(log = StringIO.new, level: Logger::WARN)
    yield ->(&job) { @client.once(name, "1", ttl: LONG_TIME, &job) }
    yield ->(&job) { @client.every(name, 3600, ttl: LONG_TIME, &job) }
    log.string.lines.grep(/lock "#{name}/)
  ensure
    Fencelock.logger = Logger.new($stderr, level: Logger::WARN)
  end

  def test_a_job_that_is_left_early_warns_and_runs_again
    {
      "return" => ->(run) { run.call { return } },
      "break" => ->(run) { run.call { break } },
      "throw" => ->(run) { catch(:halt) { run.call { throw :halt } } },
      "exit" => ->(run) { assert_raises(SystemExit) { run.call { exit } } },
      "kill" => ->(run) { Thread.new { run.call { Thread.current.kill } }.join }
    }.each do |name, leave|
      warnings = job_warnings(name) do |run|
        leave.call(run)
        # An early exit does not wait for its release.
        @client.lock(name).synchronize { nil }
        assert(run.call { nil }, name)
      end
      assert_equal 2, warnings.grep(/`next`/).size, name
    end
  end

  def test_a_job_that_raises_or_ends_by_next_logs_nothing
    assert_empty(job_warnings("raise") { |run| assert_raises(RuntimeError) { run.call { raise "no paper" } } })
    assert_empty(job_warnings("next") { |run| assert_equal [true, false], Array.new(2) { run.call { next } } })
  end

  def test_a_name_with_the_address_of_an_object_is_bad_input
    [Object.new, [Object.new], -> {}].each do |name|
      assert_raises(Fencelock::InvalidArgumentError) { @client.lock(name) }
    end
    assert_equal ["17", "a", "#<A:0x1f>"], [17, :a, "#<A:0x1f>"].map { @client.lock(_1).name }
  end

  def test_a_forked_child_may_inspect_and_connect
    pid = fork do
      free = @client.inspect_lock("a").holders.empty?
      exit!(free && !Fencelock.connect("memory:").force_release("a") ? 0 : 1)
    end
    assert_predicate Process.wait2(pid).last, :success?
  end

  def test_sigterm_releases_held_locks
    reading, writing = IO.pipe
    pid = fork do
      @kept = lock(ttl: 600).acquire
      writing.puts @kept.fence
      sleep
    end
    reading.gets
    Process.kill(:TERM, pid)
    Process.wait(pid)
    lock.synchronize { |lease| assert_predicate lease, :held? }
  end

  def test_names_are_texts
    assert_equal "caf\u00e9", @client.lock("caf\u00e9".b).acquire.tap(&:release).name
    [nil, "", "\xff"].each { |name| assert_raises(Fencelock::InvalidArgumentError) { @client.lock(name) } }
  end

  def test_forked_children_share_the_lock
    lock.synchronize do |lease|
      assert_raises(Fencelock::AcquireTimeoutError) { lock.acquire(timeout: 0) }
      pid = fork { exit!(lease.held? || lock.try_acquire ? 1 : 0) }
      assert_predicate Process.wait2(pid).last, :success?
    end
    file = "#{@folder}/count"
    File.write(file, "0")
    children = Array.new(4) do
      # Each child has threads of its own, as Puma's workers do.
      fork do
        Array.new(2) { Thread.new { 25.times { lock.synchronize { File.write(file, File.read(file).to_i + 1) } } } }
             .each(&:join)
        exit!(0)
      end
    end
    children.each { |child| Process.wait(child) }
    assert_equal "200", File.read(file)
  end

  def test_a_normal_exit_releases_held_locks
    code = <<~RUBY
      client = Fencelock.connect(ARGV[0])
      $kept = client.lock("a", ttl: 600).acquire
      Thread.new { client.lock("a", ttl: 600).acquire }
      sleep 0.001 until client.inspect_lock("a").waiters == 1
    RUBY
    assert system("ruby", "-I#{__dir__}/../lib", "-rfencelock", "-e", code, "file:#{@folder}/locks")
    lock.synchronize { nil }
  end

  def test_a_lease_outlasts_the_finalizers_after_which_ruby_flushes_its_files
    # Ruby runs a finalizer that another one defines only after all earlier ones.
    code = <<~RUBY
      $kept = Fencelock.connect(ARGV[0]).lock("a", ttl: 600).acquire
      handle = $kept.send(:handle)
      last = proc { print Fencelock.const_get(:Native).query(:fencelock_lease_is_held, handle, :int32) }
      ObjectSpace.define_finalizer($first = Object.new, proc { ObjectSpace.define_finalizer($last = Object.new, last) })
    RUBY
    assert_equal "1",
                 IO.popen(["ruby", "-I#{__dir__}/../lib", "-rfencelock", "-e", code, "file:#{@folder}/locks"], &:read)
  end

  def test_a_slow_release_at_exit_does_not_crash
    # Ruby keeps the native threads of ended threads for 3 s. They exit while the release waits for the stopped server.
    code = <<~RUBY
      $kept = Fencelock.connect(ARGV[0]).lock("a", ttl: 60).acquire
      Array.new(4) { Thread.new { $kept.held? && sleep(0.05) } }.each(&:join)
      Process.kill(:STOP, Integer(ARGV[1]))
      sleep 2.6
    RUBY
    IO.popen([ENV.fetch("FENCELOCK_TESTSERVER")], "r+") do |server|
      url = server.gets.chomp
      pid = TCPSocket.open("127.0.0.1", url[/:(\d+)/, 1]) do |redis|
        redis.write("INFO server\r\n")
        redis.each_line.find { |line| line.start_with?("process_id:") }[/\d+/]
      end
      has_succeeded = system("ruby", "-I#{__dir__}/../lib", "-rfencelock", "-e", code, url, pid, err: File::NULL)
      Process.kill(:CONT, Integer(pid))
      assert has_succeeded
    end
  end

  def test_an_exception_at_any_step_leaves_nothing
    # A finalizer would run on the traced thread, where nothing can interrupt the join below.
    GC.start
    GC.disable
    steps = 0
    trace = TracePoint.new(:call, :line, :b_return, :return) { steps += 1 }
    trace.enable(target_thread: Thread.current) { lock.synchronize { nil } }
    steps.times do |at|
      thread = Thread.new do
        step = 0
        interrupted = TracePoint.new(:call, :line, :b_return, :return) do
          # Another thread sends the kill, as a thread that kills itself ignores its interrupt mask.
          Thread.new(Thread.current, &:kill).join if (step += 1) == at
        end
        interrupted.enable(target_thread: Thread.current) { lock.synchronize { nil } }
      end
      thread.join
      lock.synchronize { nil }
    end
  ensure
    GC.enable
  end

  def test_threads_release_their_locks_at_exit
    code = <<~RUBY
      l = Fencelock.connect(ARGV[0]).lock("a", ttl: 600)
      Thread.new { lease = l.acquire; begin; $held = true; sleep; ensure; lease.release; end }
      sleep 0.01 until $held
      lost = Fencelock.connect(ARGV[0]).lock("b", max_hold: 0.05).acquire.on_lost { $lost = true; sleep }
      sleep 0.01 until $lost
    RUBY
    assert system("ruby", "-W", "-I#{__dir__}/../lib", "-rfencelock", "-e", code, "file:#{@folder}/locks",
                  err: File::NULL)
    lock.synchronize { nil }
  end

  def test_a_signal_handler_closes_the_client
    lock.synchronize do
      before = trap("USR1") { @client.close(grace: LONG_TIME) }
      Process.kill(:USR1, Process.pid)
      Thread.pass until begin
        @client.lock("b").synchronize { nil } || false
      rescue Fencelock::ClosedError
        true
      end
      trap("USR1", before)
    end
  end

  def test_min_replicas_of_the_url_applies_to_a_lock_without_that_option
    TCPServer.open("127.0.0.1", 0) do |silent|
      client = Fencelock.connect("redis://127.0.0.1:#{silent.local_address.ip_port}?min_replicas=1", lazy: true)
      # `linger` excludes `min_replicas`, which shows the option without a server.
      error = assert_raises(Fencelock::InvalidArgumentError) { client.lock("a", linger: 0.02).acquire(timeout: 1) }
      assert_includes error.message, "min_replicas"
      client.close
    end
  end

  def test_a_lock_keeps_its_options_while_other_locks_replace_them_in_the_cache
    label = +"first"
    first = lock(label:)
    300.times do |number|
      label.replace(number.to_s)
      lock(label:).synchronize { assert_equal label, @client.inspect_lock("a").holders[0].label }
    end
    GC.start
    first.synchronize { assert_equal "first", @client.inspect_lock("a").holders[0].label }
  end

  def test_combining_locks_does_not_change_other_locks_with_the_same_options
    @client.lock_all(lock, @client.lock("b")).synchronize { nil }
    lock.synchronize { assert_empty @client.inspect_lock("b").holders }
  end

  def test_bad_input_is_refused
    assert_raises(Fencelock::InvalidArgumentError) { @client.lock("").acquire }
    assert_raises(Fencelock::InvalidArgumentError) { lock(ttl: 0).acquire }
    assert_raises(Fencelock::InvalidArgumentError) { lock(linger: 5).acquire }
    assert_raises(Fencelock::InvalidArgumentError) { Fencelock.connect("http://localhost") }
    Addrinfo.tcp("127.0.0.1", 0).bind do |refusing|
      url = "redis://127.0.0.1:#{refusing.local_address.ip_port}"
      assert_raises(Fencelock::UnavailableError) { Fencelock.connect(url) }
    end
    assert_raises(Fencelock::InvalidArgumentError) { lock(ttl: "10") }
    assert_raises(ArgumentError) { lock(tll: 10) }
    assert_raises(ArgumentError) { lock.acquire { nil } }
  end
end
