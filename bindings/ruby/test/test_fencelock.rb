# frozen_string_literal: true

$LOAD_PATH.unshift(File.expand_path("../lib", __dir__))
require "fencelock"
require "minitest/autorun"
require "stringio"
require "timeout"
require "tmpdir"

# What Ruby's users write, on a store that needs no server.
class TestFencelock < Minitest::Test
  def setup
    @folder = Dir.mktmpdir
    @client = Fencelock.connect("file:#{@folder}/locks")
  end

  def teardown
    @client.close
    FileUtils.remove_entry(@folder)
  end

  def lock(**options) = @client.lock("a", **options)

  def await_waiters(count)
    Thread.pass until @client.inspect_lock("a").waiters == count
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

  def test_a_lease_is_released_once
    lease = lock.acquire
    lease.release
    refute_predicate lease, :held?
    assert_raises(Fencelock::NotHeldError) { lease.release }
    assert_raises(Fencelock::NotHeldError) { lease.check }
  end

  # There, an event answers each release, and the thread for events reads most of them first.
  def test_a_release_on_postgresql_ends_with_its_answer
    IO.popen([ENV.fetch("FENCELOCK_TESTSERVER"), "postgres"], "r+") do |server|
      client = Fencelock.connect(server.gets.chomp)
      slow = Array.new(40) { client.lock("a#{_1}").acquire }.count do |lease|
        begun = Process.clock_gettime(Process::CLOCK_MONOTONIC)
        lease.release
        Process.clock_gettime(Process::CLOCK_MONOTONIC) - begun >= 0.05
      end
      client.close
      assert_operator slow, :<, 10, "[timing] too many releases took 50 ms"
    end
  end

  def test_a_lease_is_released_in_a_signal_handler
    lease = lock(ttl: 60).acquire
    before = trap("USR1") { lease.release }
    Process.kill("USR1", Process.pid)
    lock.synchronize(timeout: 30) { refute_predicate lease, :held? }
  ensure
    trap("USR1", before || "DEFAULT")
  end

  def test_a_forked_process_logs_a_loss
    told, tells = IO.pipe
    lock.synchronize { nil }
    child = fork do
      Fencelock.instance_variable_set(:@logger, Logger.new(tells))
      lock(ttl: 0.05, renew: false).acquire.on_lost { nil }
      # Whoever reads what is written ends this.
      sleep
    end
    assert_match(/lease lost/, told.wait_readable(30) && told.readpartial(1000))
  ensure
    Process.kill("KILL", child)
    Process.wait(child)
  end

  # Otherwise the exit would wait for ever, if it came while a message is passed on.
  def test_ruby_can_end_the_threads_of_a_forked_process_that_log
    told, tells = IO.pipe
    lock.synchronize { nil }
    child = fork do
      Fencelock.logger.define_singleton_method(:add) do |*|
        Thread.current.raise("meant")
        tells.puts "deferred"
      rescue RuntimeError
        tells.puts "interrupted"
      end
      @kept = lock(ttl: 0.05, renew: false).acquire
      sleep
    end
    assert_equal "interrupted\n", told.wait_readable(30) && told.gets
  ensure
    Process.kill("KILL", child)
    Process.wait(child)
  end

  def test_an_exception_from_outside_leaves_the_line
    lock.synchronize do
      assert_raises(Timeout::Error) { Timeout.timeout(0.05) { lock.acquire } }
      waiter = Thread.new { lock.acquire }
      await_waiters(1)
      waiter.kill.join
      await_waiters(0)
    end
    lock.synchronize(timeout: 0) { nil }
  end

  def test_a_timeout_at_any_moment_leaves_nothing
    200.times do |round|
      Timeout.timeout((round + 1) / 100_000.0) { loop { lock.synchronize { nil } } }
    rescue Timeout::Error
      lock.synchronize(timeout: 5) { nil }
    end
  end

  def test_other_threads_run_while_one_waits_and_come_in_order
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
    lock.synchronize do
      late = assert_raises(Fencelock::AcquireTimeoutError) { lock.acquire(timeout: 0.05) }
      assert_predicate late, :retryable?
      assert_equal "a", late.lock
    end
  end

  def test_a_loss_is_told_with_its_reason
    told = Thread::Queue.new
    lease = lock(max_hold: 0.1).acquire
    lease.on_lost { |reason| told << [reason, lease.lost_reason] }
    assert_equal %i[max_hold max_hold], told.pop
    assert_equal :max_hold, assert_raises(Fencelock::LockLostError) { lease.release }.reason
  end

  def test_a_forgotten_lease_lapses_and_a_warning_names_it
    log = StringIO.new
    Fencelock.logger = Logger.new(log)
    # Who is to hear of a loss has a lease that is kept.
    Thread.new { @client.lock("kept").acquire.on_lost { nil } }.join
    # Ruby may take what is left on a stack for a reference: one of many is found.
    Thread.new { 20.times { |number| @client.lock("lost-#{number}", ttl: 0.2).acquire.fence } }.join
    GC.start until (found = log.string[/discarded.*lock="(lost-\d+)"/, 1])
    @client.lock(found).synchronize { nil }
    refute_match(/discarded.*lock="kept"/, log.string)
  ensure
    Fencelock.logger = Logger.new($stderr, level: Logger::WARN)
  end

  def test_the_logger_may_be_changed_while_it_writes
    writes = Queue.new
    slow = Logger.new(nil)
    slow.define_singleton_method(:add) { |*| (writes << nil) && sleep(0.05) }
    Fencelock.logger = slow
    lease = lock(max_hold: 0.05).acquire
    writes.pop
    Fencelock.logger = nil
    refute_predicate lease, :held?
  ensure
    Fencelock.logger = Logger.new($stderr, level: Logger::WARN)
  end

  def test_a_forked_child_may_ask_and_connect
    pid = fork do
      free = @client.inspect_lock("a").holders.empty?
      exit!(free && !Fencelock.connect("memory:").force_release("a") ? 0 : 1)
    end
    assert_predicate Process.wait2(pid).last, :success?
  end

  def test_a_program_that_is_told_to_end_gives_back_what_it_has
    reading, writing = IO.pipe
    pid = fork do
      @kept = lock(ttl: 600).acquire
      writing.puts @kept.fence
      sleep
    end
    reading.gets
    Process.kill(:TERM, pid)
    Process.wait(pid)
    lock.synchronize(timeout: 30) { |lease| assert_predicate lease, :held? }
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
      # As Puma's workers end: by a normal exit, with threads of their own.
      fork do
        Array.new(2) { Thread.new { 25.times { lock.synchronize { File.write(file, File.read(file).to_i + 1) } } } }
             .each(&:join)
        exit!(0)
      end
    end
    children.each { |child| Process.wait(child) }
    assert_equal "200", File.read(file)
  end

  def test_a_process_that_ends_gives_back_what_it_holds
    code = 'l = Fencelock.connect(ARGV[0]).lock("a"); $kept = l.acquire; Thread.new { l.acquire }; sleep 0.1'
    assert system("ruby", "-I#{__dir__}/../lib", "-rfencelock", "-e", code, "file:#{@folder}/locks")
    lock.synchronize(timeout: 1) { nil }
  end

  def test_an_exception_at_any_step_leaves_nothing
    # A finalizer would run within the traced thread, and nothing can interrupt the wait below there.
    GC.start
    GC.disable
    steps = 0
    trace = TracePoint.new(:call, :line, :b_return, :return) { steps += 1 }
    trace.enable(target_thread: Thread.current) { lock.synchronize { nil } }
    steps.times do |at|
      thread = Thread.new do
        step = 0
        interrupted = TracePoint.new(:call, :line, :b_return, :return) do
          # From outside: a thread that kills itself does not ask what may interrupt it.
          Thread.new(Thread.current, &:kill).join if (step += 1) == at
        end
        interrupted.enable(target_thread: Thread.current) { lock.synchronize { nil } }
      end
      thread.join
      lock.synchronize(timeout: 5) { nil }
    end
  ensure
    GC.enable
  end

  def test_threads_give_back_what_they_have_when_the_process_ends
    code = <<~RUBY
      l = Fencelock.connect(ARGV[0]).lock("a")
      Thread.new { lease = l.acquire; begin; $held = true; sleep; ensure; lease.release; end }
      sleep 0.01 until $held
      lost = Fencelock.connect(ARGV[0]).lock("b", max_hold: 0.05).acquire.on_lost { sleep }
      sleep 0.2
    RUBY
    assert system("ruby", "-W", "-I#{__dir__}/../lib", "-rfencelock", "-e", code, "file:#{@folder}/locks",
                  err: File::NULL)
    lock.synchronize(timeout: 1) { nil }
  end

  def test_a_signal_handler_closes_the_client
    lock.synchronize do
      before = trap("USR1") { @client.close(grace: 5) }
      Process.kill(:USR1, Process.pid)
      Thread.pass until begin
        @client.lock("b").synchronize { nil } || false
      rescue Fencelock::ClosedError
        true
      end
      trap("USR1", before)
    end
  end

  def test_bad_input_is_refused
    assert_raises(Fencelock::InvalidArgumentError) { @client.lock("").acquire }
    assert_raises(Fencelock::InvalidArgumentError) { lock(ttl: 0).acquire }
    assert_raises(Fencelock::InvalidArgumentError) { lock(linger: 5).acquire }
    assert_raises(Fencelock::InvalidArgumentError) { Fencelock.connect("http://localhost") }
    assert_raises(Fencelock::UnavailableError) { Fencelock.connect("redis://127.0.0.1:1") }
    assert_raises(Fencelock::InvalidArgumentError) { lock(ttl: "10") }
    assert_raises(ArgumentError) { lock(tll: 10) }
    assert_raises(ArgumentError) { lock.acquire { nil } }
  end
end
