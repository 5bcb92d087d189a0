# frozen_string_literal: true

require_relative "databases"
require "fencelock/testing"
require "open3"
require "redis"

class OtherDatabase < ActiveRecord::Base
  self.abstract_class = true
  establish_connection(Servers.url("postgres"))
end

# A model whose callbacks run the procs of a test.
class Entry < ActiveRecord::Base
  self.table_name = "rows"
  attr_accessor :hooks

  %i[after_create before_commit after_commit after_rollback].each { |event| send(event) { hooks[event]&.call } }
end

# A model that takes part in its transaction's end, but has no `after_commit` callback.
class Draft < ActiveRecord::Base
  self.table_name = "rows"
  after_rollback { nil }
end

# Locks in transactions: what only Active Record has. test_transaction_programs.rb covers the rule itself.
class TestTransactions < Minitest::Test
  include Databases
  include Watchdog

  def setup
    @id = SecureRandom.hex(6)
    @client = Fencelock.connect(redis_url, prefix: @id)
    @other = Fencelock.connect(redis_url, prefix: @id)
  end

  def teardown
    [@client, @other].each(&:close)
    Row.connection_pool.release_connection
  end

  def connection = Row.respond_to?(:lease_connection) ? Row.lease_connection : Row.connection

  def taken?(name = "a") = @other.inspect_lock(name).holders.any?

  def write(name = "a", **options) = @client.lock(name, **options).synchronize { Row.create!(test: @id) }

  def read(model = Row) = model.connection_pool.with_connection { |own| own.select_value("SELECT 1") }

  def kept_after?(name = "a", &) = @client.lock(name).synchronize(&).then { taken?(name) }

  def rows = elsewhere { Row.where(test: @id).count }

  def roll_back(model = Row) = model.transaction(requires_new: true) { yield.then { raise ActiveRecord::Rollback } }

  # Wraps the block as Rails wraps a transactional test.
  def in_test_transaction
    pool = Row.connection_pool
    if pool.respond_to?(:pin_connection!)
      pool.pin_connection!(true)
    else
      connection.begin_transaction(joinable: false, _lazy: false)
      pool.lock_thread = true
    end
    yield
  ensure
    pool.respond_to?(:pin_connection!) ? pool.unpin_connection! : connection.rollback_transaction
    pool.lock_thread = false if pool.respond_to?(:lock_thread=)
  end

  def test_the_lock_of_a_callback_lasts_until_just_before_the_after_commit_callbacks
    seen = []
    look = -> { seen << taken? }
    Entry.create!(hooks: {after_create: -> { write }, before_commit: look, after_commit: look})
    roll_back { Entry.create!(hooks: {after_create: -> { write }, after_rollback: look}) }
    assert_equal [true, false, false], seen
  end

  def test_the_check_follows_the_before_commit_callbacks
    lose = -> { write && @other.force_release("a") }
    assert_raises(Fencelock::LockLostError) { Entry.create!(hooks: {before_commit: lose}) }
    assert_equal 0, rows
  end

  def test_a_lock_in_an_after_commit_callback_ends_with_its_block
    Entry.create!(hooks: {after_create: -> { write }, after_commit: -> { write && (@was_taken = taken?) }})
    assert_equal [false, 2], [@was_taken, rows]
  end

  def test_a_transaction_keeps_only_the_locks_under_which_it_was_used
    lease = @client.lock("before").acquire
    Row.transaction do
      lease.release
      write("written")
      @client.lock("unused").synchronize { elsewhere { read } }
      @client.lock_all("x", "y").with_locks { nil }
      @client.lock("read").synchronize { read }
      @client.lock("written").synchronize { nil }
      @client.lock("hook").synchronize { after_commit { nil } }
      assert_equal %w[hook read written], @other.list.map(&:name).sort
    end
  end

  def test_a_raw_connection_counts_only_under_the_locks_where_it_is_used
    raw = connection.raw_connection
    2.times do
      Row.transaction do
        read
        refute(kept_after? { nil })
        assert(kept_after? { raw.exec("SELECT 1") { |result| assert_equal 1, result.ntuples } })
      end
      Row.connection_pool.release_connection
    end
  ensure
    connection.throw_away!
  end

  def test_a_job_without_a_database_is_done_at_once_beside_a_raw_connection
    connection.raw_connection
    roll_back { assert @client.once("j", "1") { nil } }
    refute @client.once("j", "1") { nil }
  ensure
    connection.throw_away!
  end

  def test_the_raw_connection_of_another_driver_always_counts_as_used
    usage = Fencelock.const_get(:Transactions)::Usage
    usage.of(connection).watch(Object.new)
    assert(Row.transaction { kept_after? { nil } })
  ensure
    connection.throw_away!
  end

  def test_reading_the_schema_is_no_use
    model = Class.new(ActiveRecord::Base) { self.table_name = "rows" }
    connection.schema_cache.clear!
    Row.transaction do
      refute(kept_after? { model.new })
      assert(kept_after? { connection.execute("CREATE TABLE t#{@id} (n int)", "SCHEMA") })
    end
  end

  def test_a_database_that_was_not_used_neither_keeps_nor_checks_a_lease
    OtherDatabase.transaction do
      read(OtherDatabase)
      Row.transaction { write }
      refute_predicate self, :taken?
      assert_raises(Fencelock::LockLostError) { @client.lock("a").synchronize { @other.force_release("a") } }
    end
  end

  def test_a_read_only_transaction_keeps_nothing
    look = -> { @client.lock("a").synchronize { read }.then { taken? } }
    refute(ActiveRecord::Base.while_preventing_writes { Row.transaction { look.call } })
    refute(Row.transaction { connection.execute("SET TRANSACTION READ ONLY").then { look.call } })
    assert(Row.transaction { ActiveRecord::Base.while_preventing_writes { look.call } }, "it may write afterwards")
  end

  def test_a_raw_connection_can_write_while_rails_prevents_writes
    usage = Fencelock.const_get(:Transactions)::Usage
    ActiveRecord::Base.while_preventing_writes do
      assert(Row.transaction { kept_after? { connection.raw_connection.exec("DELETE FROM rows WHERE false") } })
      refute(Row.transaction { read && kept_after? { nil } })
      refute(Row.transaction { connection.execute("SET TRANSACTION READ ONLY") && kept_after? { read } })
      usage.of(connection).watch(Object.new)
      assert(Row.transaction { kept_after? { nil } }, "another driver's statements are unseen")
    end
  ensure
    connection.throw_away!
  end

  def preventing_writes(&) = ActiveRecord::Base.while_preventing_writes { Row.transaction(&) }

  def write_anyway = ActiveRecord::Base.while_preventing_writes(false) { Row.create!(test: @id) }

  def test_a_commit_fails_if_it_lifts_the_protection_after_a_read_under_a_freed_lock
    error = assert_raises(Fencelock::LockLostError) do
      preventing_writes { refute(kept_after? { read }).then { write_anyway } }
    end
    assert_match(/"a".*while_preventing_writes.*until_commit/, error.message)
    assert_equal 0, rows
    preventing_writes { write_anyway }
    preventing_writes { read && kept_after? { nil }.then { write_anyway } }
    preventing_writes { @client.lock("a", until_commit: false).synchronize { read }.then { write_anyway } }
    preventing_writes { kept_after? { read }.then { ActiveRecord::Base.while_preventing_writes(false) { read } } }
    preventing_writes { assert(kept_after? { write_anyway } && kept_after? { read }).then { write_anyway } }
    assert_equal 5, rows
  end

  def test_a_write_that_rails_takes_for_a_read_counts_in_a_protected_transaction
    sql = "WITH one AS (SELECT E'O\\'Brien') INSERT INTO rows (test) VALUES ('#{@id}')"
    [-> { connection.execute(sql) }, -> { connection.raw_connection.exec(sql) }].each do |insert|
      assert(preventing_writes { kept_after? { insert.call } })
      connection.throw_away!
      assert_raises(Fencelock::LockLostError) { preventing_writes { kept_after? { read }.then { insert.call } } }
    end
    assert_equal 2, rows
  ensure
    connection.throw_away!
  end

  def test_a_hidden_write_needs_no_spaces_around_its_table
    sql = 'WITH one AS (SELECT 1) UPDATE"rows"SET test = test WHERE false'
    assert(preventing_writes { kept_after? { connection.execute(sql) } })
  end

  def test_a_read_that_only_mentions_a_write_keeps_nothing_in_a_protected_transaction
    sql = "WITH one AS (SELECT 'update' AS \"delete\") SELECT id FROM rows FOR\n UPDATE /*action='update'*/ -- merge"
    [sql, "SELECT $$with update, set$$", "WITH one AS (SELECT 'update', 'update-it', 'set') SELECT 1"].each do |text|
      refute(preventing_writes { kept_after? { connection.execute(text) } })
    end
  end

  def test_a_transaction_keeps_a_lock_if_its_protection_is_lifted_at_the_release
    preventing_writes do
      lease = @client.lock("a").acquire
      read
      ActiveRecord::Base.while_preventing_writes(false) { lease.release }
      assert write_anyway && taken?
    end
  end

  def test_the_last_access_mode_of_a_transaction_counts
    only = "SET TRANSACTION READ ONLY"
    expected = {
      ["SET LOCAL transaction_read_only = on"] => false,
      ["/* tag */ set transaction_read_only to 'true'"] => false,
      ["SET TRANSACTION READ WRITE", only, "SHOW transaction_read_only"] => false,
      [only, "SET TRANSACTION READ WRITE"] => true,
      [only, "SET transaction_read_only = off"] => true,
      ["#{only}; SET TRANSACTION READ WRITE"] => true,
      ["SAVEPOINT own", only, "ROLLBACK TO own"] => true,
      ["SET LOCAL default_transaction_read_only = on"] => true,
      ["SELECT '#{only}'"] => true
    }
    found = expected.keys.to_h do |statements|
      [statements, Row.transaction { statements.each { connection.execute(_1) } && kept_after? { read } }]
    end
    assert_equal expected, found
  end

  def test_a_write_shows_that_a_transaction_is_not_read_only
    Row.transaction do
      connection.execute("SET TRANSACTION READ ONLY")
      connection.raw_connection.exec("SET TRANSACTION READ WRITE")
      assert(kept_after? { Row.create!(test: @id) })
    end
  ensure
    connection.throw_away!
  end

  def test_a_read_only_transaction_keeps_a_lock_for_its_callbacks
    Draft.create!
    seen = []
    work = lambda do
      refute(kept_after?("b") { Row.transaction { read } })
      assert(kept_after?("c") { Draft.first.save! })
      @client.lock("a").synchronize { Row.transaction { after_commit { seen << taken? } } }
      after_commit { seen << taken? }
    end
    ActiveRecord::Base.while_preventing_writes { Row.transaction { work.call } }
    Row.transaction { connection.execute("SET TRANSACTION READ ONLY").then { work.call } }
    assert_equal [true, false] * 2, seen
  end

  # Gems such as after_commit_everywhere register their blocks in this way, and call them at once outside a transaction.
  def test_a_lock_covers_a_callback_that_is_added_as_a_record
    Row.transaction { @client.lock("a").synchronize { after_commit { @was_taken = taken? } } }
    assert_equal [true, false], [@was_taken, taken?]
  end

  def test_earlier_callbacks_find_a_lock_free_that_has_no_callback_to_cover
    Row.transaction do
      after_commit { @was_taken = taken? }
      assert(kept_after? { Draft.create! })
    end
    assert_same false, @was_taken
  end

  def test_a_lock_covers_the_callbacks_of_a_transaction_inside_its_block
    seen = []
    look = -> { seen << [taken?, taken?("b")] }
    fences = []
    borrow = -> { @client.lock("a").synchronize(timeout: 0) { |lease| fences << lease.fence } }
    Row.transaction do
      Entry.create!(hooks: {after_commit: borrow})
      @client.lock("a").synchronize do |lease|
        fences << lease.fence
        Row.transaction(requires_new: true) { Entry.create!(hooks: {after_commit: look}) }
      end
      @client.lock("b").synchronize { read }
      Entry.create!(hooks: {after_commit: look})
      @client.close
    end
    assert_equal [[true, false], [false, false]], seen
    assert_equal [fences.first] * 2, fences
  end

  def test_a_covering_lock_is_free_after_a_failed_callback_or_a_rollback
    save = ->(hooks) { @client.lock("a").synchronize { Entry.create!(hooks:) } }
    assert_raises(ZeroDivisionError) { Row.transaction { save.call(after_commit: -> { 1 / 0 }) } }
    refute_predicate self, :taken?
    roll_back { save.call(after_rollback: -> { @was_taken = taken? }) }
    assert_same false, @was_taken
    Row.transaction { roll_back { save.call({}) } }
    refute_predicate self, :taken?
  end

  if ActiveRecord.respond_to?(:after_all_transactions_commit)
    def test_a_lock_covers_the_blocks_that_would_run_at_once_without_a_transaction
      ways = [ActiveRecord.method(:after_all_transactions_commit),
              ->(&block) { Row.current_transaction.after_commit(&block) },
              ->(&block) { connection.current_transaction.after_commit(&block) }]
      seen = []
      ways.each do |way|
        Row.transaction do
          @client.lock("a").synchronize { way.call { seen << taken? } }
          way.call { seen << taken? }
        end
      end
      assert_equal [true, false] * 3, seen
    end

    def test_a_block_for_the_transaction_around_a_lock_finds_it_free
      Row.transaction do |outer|
        @client.lock("a").synchronize { read && outer.after_commit { @was_taken = taken? } }
      end
      assert_same false, @was_taken
    end

    def test_a_lock_covers_a_block_that_waits_for_another_database
      seen = []
      look = -> { ActiveRecord.after_all_transactions_commit { seen << taken? } }
      OtherDatabase.transaction do
        @client.lock("a").synchronize { Row.transaction { read && look.call } }
        look.call
      end
      assert_equal [true, false], seen
    end
  end

  # The core's tests await the 30 s after which an idle transaction loses its leases.
  def test_the_statements_after_a_failed_block_are_reported
    reports = []
    trace = TracePoint.new(:call) do |call|
      reports << :failure if call.method_id == :note_failed_block
      reports << call.binding.local_variable_get(:is_busy) if call.method_id == :note_transaction_activity
    end
    trace.enable do
      [@client.lock("a").method(:synchronize), @client.lock_all("a").method(:with_locks)].each do |block|
        Row.transaction do
          block.call { read }.then { read }
          assert_raises(ZeroDivisionError) { block.call { read / 0 } }.then { read }
        end
      end
    end
    assert_equal [:failure, true, false, true, false] * 2, reports, "the second statement is the COMMIT"
  end

  def test_an_early_exit_keeps_the_locks
    Row.transaction do
      @client.lock("a").synchronize { break read }
      @client.lock_all("b", "c").with_locks { break read }
      assert(%w[a b c].all? { |name| taken?(name) })
    end
    assert_empty @other.list
  end

  def test_the_transaction_of_a_test_does_not_count
    in_test_transaction do
      write
      refute_predicate self, :taken?
      Row.transaction { write && assert_predicate(self, :taken?) }
      refute_predicate self, :taken?
      assert_equal([true, false], Array.new(2) { Row.transaction { @client.once("j", "1") { read } } })
    end
  end

  def test_a_thread_that_shares_the_connection_of_a_test_is_not_in_its_transaction
    in_test_transaction do
      go = Queue.new
      ready = Queue.new
      thread = start_thread do
        ready.push(true) && go.pop
        [@client.lock("a").try_acquire, @client.lock("b").acquire.release]
      end
      ready.pop
      Row.transaction do
        write
        go.push(true)
        assert_nil thread.value.first
        refute taken?("b")
      end
    end
  end

  def test_a_lock_lasts_until_the_last_database_has_committed
    OtherDatabase.transaction do
      Row.transaction { @client.lock("a").synchronize { read && read(OtherDatabase) } }
      assert_predicate self, :taken?
      @client.close
      write
    end
    refute_predicate self, :taken?
    assert_raises(Fencelock::ClosedError) { write }
  end

  def test_a_job_is_done_only_if_all_databases_have_committed
    job = -> { Row.transaction { @client.once("j", "1") { read && read(OtherDatabase) } } }
    roll_back(OtherDatabase) { assert job.call }
    OtherDatabase.transaction { assert_equal [true, false], [job.call, job.call] }
    refute job.call
  end

  def test_a_job_with_until_commit_off_is_done_at_once
    roll_back { assert @client.every("j", 3600, until_commit: false) { nil } }
    refute @client.every("j", 3600) { nil }
  end

  def test_two_ticks_of_a_job_run_in_one_transaction
    assert_equal([true, true], Row.transaction { %w[1 2].map { |tick| @client.once("j", tick) { nil } } })
  end

  def test_a_failed_commit_frees_the_lock_and_leaves_the_job_undone
    connection.execute("CREATE TABLE t#{@id} (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
    connection.begin_transaction
    @client.once("j", "1") { connection.execute("INSERT INTO t#{@id} VALUES (1), (1)") }
    assert_raises(ActiveRecord::RecordNotUnique) { connection.commit_transaction }
    assert @other.once("j", "1", timeout: 0) { nil }
  end

  # PostgreSQL answers the COMMIT of a failed transaction with a rollback, and reports no error.
  def test_a_commit_that_rolls_back_leaves_the_job_undone
    job = lambda do
      Row.transaction do
        assert @client.once("j", "1") { read && read(OtherDatabase) }
        assert_raises(ActiveRecord::StatementInvalid) { connection.execute("SELECT 1 / 0") }
      end
    end
    job.call
    OtherDatabase.transaction { 2.times { job.call } }
    assert @other.once("j", "1", timeout: 0) { nil }
  end

  def test_a_loss_rolls_back_a_manual_commit
    connection.begin_transaction
    write
    @other.force_release("a")
    assert_raises(Fencelock::LockLostError) { connection.commit_transaction }
    assert_equal 0, Row.where(test: @id).count
  end

  # Older versions of Timeout end a block by `throw`, after which Active Record calls no rollback.
  def test_a_commit_that_is_left_by_throw_frees_the_lock
    catch(:timeout) { Entry.create!(hooks: {after_create: -> { write }, before_commit: -> { throw :timeout }}) }
    refute_predicate self, :taken?
    connection.throw_away!
    connection.define_singleton_method(:commit_db_transaction) { throw :timeout }
    catch(:timeout) { Row.transaction { write } }
    assert_equal [false, 0], [taken?, rows]
  ensure
    connection.throw_away!
  end

  def test_a_transaction_whose_connection_went_to_another_thread_frees_its_lock
    abandoned = connection.tap(&:begin_transaction)
    write
    Row.connection_pool.release_connection
    elsewhere { eventually { !taken? } }
  ensure
    abandoned&.reconnect!
  end

  def test_a_rollback_by_the_database_frees_the_lock
    assert_raises(ActiveRecord::Deadlocked) { Row.transaction { write && raise(ActiveRecord::Deadlocked) } }
    refute_predicate self, :taken?
  end

  def test_a_reconnect_frees_the_lock_and_fails_the_commit
    assert_raises(Fencelock::LockLostError) do
      Row.transaction do
        write
        connection.reconnect!
        refute_predicate self, :taken?
      end
    end
  end

  def test_a_killed_thread_frees_its_lock
    ready = Queue.new
    thread = start_thread { Row.transaction { write && ready.push(true) && sleep } }
    ready.pop
    thread.kill.join
    refute_predicate self, :taken?
  end

  def test_an_abandoned_transaction_frees_its_lock
    abandoned = Thread.new { connection.tap(&:begin_transaction).tap { write && assert(taken?) } }.value
    eventually { !taken? }
  ensure
    abandoned&.throw_away!
  end

  def test_a_fiber_is_inside_the_transaction_that_it_can_use
    Row.transaction do
      lease = @client.lock("a").acquire.tap { read }
      Fiber.new { lease.release }.resume
      # In Rails 6.1, the connection's lock shuts all other fibers out.
      assert_equal ActiveRecord::VERSION::MAJOR >= 7, taken?
    end
  end

  if ActiveSupport.respond_to?(:isolation_level=)
    def test_isolated_fibers_have_their_own_transactions
      ActiveSupport.isolation_level = :fiber
      fiber = Fiber.new { Row.transaction { write && Fiber.yield } }.tap(&:resume)
      Row.transaction { assert_nil @client.lock("a").try_acquire }
      fiber.resume
      refute_predicate self, :taken?
    ensure
      ActiveSupport.isolation_level = :thread
    end
  end

  def test_a_lent_lease_goes_back_when_another_thread_releases_it
    Row.transaction do
      write
      lease = @client.lock("a").try_acquire
      on_other_thread { lease.release }
      assert_predicate self, :taken?
    end
    refute_predicate self, :taken?
  end

  # The transaction may go on with other work for long, or wait for that worker's lock.
  def test_a_transaction_does_not_keep_a_lease_that_it_has_handed_to_a_worker
    Row.transaction do
      lease = @client.lock("a").acquire
      Row.create!(test: @id)
      on_other_thread { lease.release }
      assert(elsewhere { @client.lock("a").try_acquire&.tap(&:release) })
    end
  end

  def test_the_end_of_a_block_leaves_a_later_acquire_alone
    later = []
    Row.transaction do
      @client.lock("a").synchronize { |lease| read && lease.release.then { later << @client.lock("a").acquire } }
      @client.lock_all("b", "c").synchronize { |b, _| read && b.release.then { later << @client.lock("b").acquire } }
    end
    assert_equal %w[a b], @other.list.map(&:name)
    later.each(&:release)
  end

  def test_a_set_releases_only_the_members_with_until_commit_off
    Row.transaction do
      leases = @client.lock_all("a", @client.lock("b", until_commit: false)).acquire
      read
      leases.release
      assert_equal %w[a], @other.list.map(&:name)
      assert_raises(Fencelock::NotHeldError) { leases.release }
    end
    assert_empty @other.list
  end

  def test_a_set_that_fails_gives_its_lent_leases_back
    elsewhere { @other.lock("b").acquire }
    Row.transaction do
      write
      assert_nil @client.lock_all("a", "b").try_acquire
      error = assert_raises(Fencelock::AcquireTimeoutError) { @client.lock_all("a", "b").acquire(timeout: 0.01) }
      assert_match(/keeps "a"/, error.message)
      assert_equal "b", error.lock
      write
    end
    refute_predicate self, :taken?
  end

  def test_a_lost_member_of_a_set_raises_and_the_others_are_kept
    assert_raises(Fencelock::LockLostError) do
      Row.transaction do
        error = assert_raises(Fencelock::LockLostError) do
          @client.lock_all("a", "b").with_locks do |leases|
            read && @other.force_release("b") && eventually { !leases.held? }
          end
        end
        assert_equal ["b", true], [error.lock, taken?]
      end
    end
    refute_predicate self, :taken?
  end

  def test_only_a_plain_wait_has_a_default_timeout
    transactions = Fencelock.const_get(:Transactions).new
    locks = [@client.lock("a"), @client.lock("a", until_commit: false), @client.lock("a").for_drop_in,
             @client.election("a").instance_variable_get(:@lock), @client.lock("a").once("1", 0)]
    assert_equal([20, nil, nil, nil, nil], locks.map { |lock| lock.borrow_into([], transactions) })
  end

  def test_a_drop_in_is_not_kept
    Row.transaction { @client.lock("a").for_drop_in.synchronize { read }.then { refute_predicate self, :taken? } }
  end

  def test_an_acquire_clears_the_query_cache
    row = Row.create!
    acquires = [-> { @client.lock("a").acquire }, -> { @client.lock_all("a", "b").try_acquire }]
    Row.cache do
      acquires.each.with_index(1) do |acquire, value|
        Row.find(row.id)
        elsewhere { Row.update(row.id, value:) }
        assert_equal value - 1, Row.find(row.id).value
        acquire.call.release
        assert_equal value, Row.find(row.id).value
      end
    end
  end

  def test_many_kept_locks_are_released_as_a_set
    server = Redis.new(url: Servers.url)
    scripts = -> { server.info("commandstats").slice("eval", "evalsha").values.sum { Integer(_1["calls"]) } }
    # The commit confirms only leases that are renewed, so the count has only the release.
    before = Row.transaction { 500.times { |index| write(index, ttl: LONG_TIME, renew: false) } && scripts.call }
    assert_operator scripts.call - before, :<, 50
    assert_empty @other.list
  end

  def run_ruby(program)
    Open3.capture2e(RbConfig.ruby, "-I", File.expand_path("../lib", __dir__), "-rlogger", "-e", program).first
  end

  def test_locks_load_nothing_of_active_record
    assert_equal "nil\ntrue\n", run_ruby(<<~RUBY)
      require "fencelock"
      lock = Fencelock.connect("memory:").lock("a")
      lock.synchronize { p defined?(ActiveSupport) }
      require "active_record"
      lock.synchronize { nil }
      p !ActiveRecord.autoload?(:Base).nil?
    RUBY
  end

  def test_a_lease_from_before_active_record_was_loaded_is_kept
    assert_equal "true\n", run_ruby(<<~RUBY)
      require "fencelock"
      lease = Fencelock.connect("memory:").lock("a").acquire
      require "active_record"
      ActiveRecord::Base.establish_connection(#{Servers.url("postgres").inspect})
      ActiveRecord::Base.transaction do
        ActiveRecord::Base.connection.select_value("SELECT 1")
        lease.release
        p lease.held?
      end
    RUBY
  end

  def test_fencelock_can_be_required_inside_a_transaction
    assert_equal "true\nfalse\n", run_ruby(<<~RUBY)
      require "active_record"
      ActiveRecord::Base.establish_connection(#{Servers.url("postgres").inspect})
      lease = ActiveRecord::Base.transaction do
        require "fencelock"
        Fencelock.connect("memory:").lock("a").synchronize do |held|
          ActiveRecord::Base.connection.select_value("SELECT 1") && held
        end.tap { |kept| p kept.held? }
      end
      p lease.held?
    RUBY
  end

  def test_a_reset_frees_the_locks_and_forgets_the_jobs
    Fencelock.client = "memory:#{@id}"
    client = Fencelock.client
    2.times do
      assert client.once("j", "1") { nil } && client.every("j", 3600) { nil }
      assert client.lock("a").try_acquire
      assert(Array.new(2) { client.lock("b", slots: 2).try_acquire }.all?)
      Fencelock::Testing.reset
    end
  ensure
    Fencelock.client = nil
  end

  def test_a_reset_of_a_server_has_to_name_the_client
    Fencelock.client = @client
    assert @client.once("j", "1") { nil }
    assert_raises(Fencelock::InvalidArgumentError) { Fencelock::Testing.reset }
    refute @client.once("j", "1") { nil }
    Fencelock::Testing.reset(@client)
    assert @client.once("j", "1") { nil }
  ensure
    Fencelock.client = nil
  end
end
