# frozen_string_literal: true

require_relative "servers"
require "active_record"
require "fencelock/with_advisory_lock"

# The railtie of Rails 6.1 would register this handler.
if ActiveRecord::VERSION::MAJOR < 7
  ActiveRecord::Base.connection_handlers[:writing] = ActiveRecord::Base.connection_handler
end
ActiveRecord::Base.establish_connection(Servers.url("postgres"))
ActiveRecord::Base.connection.create_table(:invoices)
Fencelock.logger = nil

class Invoice < ActiveRecord::Base; end

class Sharded < ActiveRecord::Base
  self.abstract_class = true
end

class Tenant < ActiveRecord::Base
  self.abstract_class = true
end

# The calls of with_advisory_lock on a real PostgreSQL.
class TestAdvisoryLocks < Minitest::Test
  include Servers

  def locks = @locks ||= Fencelock.connect(Servers.url("postgres"))

  def teardown = locks.close

  def taken?(lock = name) = locks.inspect_lock(lock).holders.any?

  def sql(statement) = Invoice.connection.execute(statement)

  def test_the_lock_is_in_the_database_of_the_model
    result = Invoice.new.with_advisory_lock(name) do |lease|
      sql("SELECT fencelock.check('#{name}', #{lease.fence})")
      assert(on_other_thread { Invoice.advisory_lock_exists?(name) })
      assert_equal(false, on_other_thread { Invoice.with_advisory_lock(name, 0.05) { flunk } })
      on_other_thread { assert_raises(WithAdvisoryLock::FailedToAcquireLock) { Invoice.with_advisory_lock!(name, 0) } }
      17
    end
    assert_equal [17, false], [result, taken?]
    assert_predicate Invoice.with_advisory_lock_result(name, &-> { false }), :lock_was_acquired?
  end

  def test_a_waiter_sleeps_as_the_gem_does_before_it_joins_the_queue
    waiter = Invoice.with_advisory_lock(name) do
      began = Process.clock_gettime(Process::CLOCK_MONOTONIC)
      thread = Thread.new { Invoice.with_advisory_lock(name) { true } }
      eventually { locks.inspect_lock(name).waiters == 1 }
      assert_operator Process.clock_gettime(Process::CLOCK_MONOTONIC) - began, :>=, 0.1
      thread
    end
    assert waiter.value
  end

  def test_a_wait_in_an_enumerator_of_the_holder_is_refused
    rows = Enumerator.new { |out| Invoice.with_advisory_lock(name) { out << 1 } }
    Invoice.with_advisory_lock(name) { assert_raises(Fencelock::WouldDeadlockError) { rows.next } }
  end

  def test_the_clients_of_former_tenants_are_closed
    lock_as = lambda do |tenant, &block|
      Tenant.establish_connection(url: Servers.url("postgres"), options: "-c application_name=#{tenant}")
      Tenant.with_advisory_lock("#{name}-#{tenant}") { |lease| block&.call(lease) || lease.events }
    end
    lock_as.call("busy") do |lease|
      clients = Array.new(24) { |tenant| lock_as.call("tenant#{tenant}") }
      open = ObjectSpace.each_object(Fencelock::Client).select { |client| clients.include?(client.events) }
      assert_equal(9, open.count { |client| open?(client) })
      assert_predicate lease, :held?
    end
    assert lock_as.call("tenant0")
  end

  def open?(client)
    client.inspect_lock(name)
  rescue Fencelock::ClosedError
    false
  end

  def test_a_reading_role_locks_in_the_writing_database_of_its_shard
    writer = {url: Servers.url("postgres")}
    unreachable = {url: Servers::NOWHERE.sub("redis", "postgres")}
    Sharded.connects_to(shards: {default: {writing: unreachable}, readers_only: {reading: writer},
                                 west: {writing: writer, reading: unreachable, slow: {**unreachable, replica: true}}})
    [%i[reading west], %i[slow west], %i[reading readers_only]].each do |role, shard|
      ActiveRecord::Base.connected_to(role:, shard:) do
        seen = Sharded.with_advisory_lock(name, 0) { [taken?, Sharded.current_role] }
        assert_equal [true, role], seen
      end
    end
  end

  def test_nested_blocks_and_the_prefix
    ENV["WITH_ADVISORY_LOCK_PREFIX"] = "shop-"
    Invoice.with_advisory_lock("a") do
      Invoice.with_advisory_lock("b") do
        Invoice.with_advisory_lock("a", shared: true) { assert_equal %w[shop-a shop-b], Invoice.current_advisory_locks }
      end
      assert_equal [true, false, "shop-a"], [taken?("shop-a"), taken?("shop-b"), Invoice.current_advisory_lock]
    end
    assert_nil Invoice.current_advisory_lock
  ensure
    ENV.delete("WITH_ADVISORY_LOCK_PREFIX")
  end

  def test_a_free_lock_is_acquired_however_short_the_timeout_is
    # A lazy client has to connect first, which takes longer than the timeout.
    Fencelock::AdvisoryLocks.client = client = Fencelock.connect(Servers.url("postgres"), lazy: true)
    assert Invoice.with_advisory_lock(name, 0.001) { true }
  ensure
    Fencelock::AdvisoryLocks.client = nil
    client&.close
  end

  def test_shared_locks
    Invoice.with_advisory_lock(name, shared: true) do
      assert(on_other_thread { Invoice.with_advisory_lock(name, shared: true, timeout_seconds: 0) { true } })
      refute(on_other_thread { Invoice.with_advisory_lock(name, timeout_seconds: 0) { true } })
      assert_raises(Fencelock::WouldDeadlockError) { Invoice.with_advisory_lock(name) { flunk } }
      assert_predicate self, :taken?
    end
    refute_predicate self, :taken?
  end

  def test_a_transaction_keeps_its_lock_until_it_ends
    [nil, ActiveRecord::Rollback].each do |ending|
      Invoice.transaction do
        Invoice.transaction(requires_new: true) { Invoice.with_advisory_lock(name, transaction: true) { nil } }
        assert Invoice.with_advisory_lock(name, 0) { true }
        assert_predicate self, :taken?
        raise ending if ending
      end
      refute_predicate self, :taken?
    end
    assert_raises(ArgumentError) { Invoice.with_advisory_lock(name, transaction: true) { flunk } }
  end

  def keep = Invoice.with_advisory_lock(name, transaction: true) { nil }

  def test_the_lock_of_a_transaction_is_free_before_its_callbacks
    seen = []
    note = -> { seen << taken? }
    model = Class.new(Invoice) { %i[before_commit after_commit after_rollback].each { send(_1) { note.call } } }
    [nil, ActiveRecord::Rollback].each do |ending|
      Invoice.transaction do
        model.create! && keep
        raise ending if ending
      end
    end
    assert_equal [true, false, false], seen
  ensure
    Invoice.delete_all
  end

  # The expected values are those of pg_advisory_xact_lock, which the gem with_advisory_lock calls.
  def test_savepoints_end_a_lock_as_they_end_that_of_the_database
    both = -> { sql("SELECT pg_advisory_xact_lock(17)").then { keep } }
    compare = -> { assert_equal sql("SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND objid = 17").any?, taken? }
    savepoint = ->(&work) { Invoice.transaction(requires_new: true, &work).then { compare.call } }
    [true, false].each do |joinable|
      Invoice.transaction(joinable:) do
        savepoint.call { savepoint.call { both.call }.then { raise ActiveRecord::Rollback } }
        savepoint.call { both.call }
        savepoint.call { both.call.then { raise ActiveRecord::Rollback } }
      end
      compare.call
    end
  end

  def test_the_transaction_of_a_test_keeps_no_lock_from_the_threads_that_share_it
    pool = Invoice.connection_pool
    is_new = pool.respond_to?(:pin_connection!)
    is_new ? pool.pin_connection!(true) : pool.lock_thread = true
    pool.connection.begin_transaction(joinable: false) unless is_new
    Invoice.transaction { keep }
    refute_predicate self, :taken?
  ensure
    is_new ? pool.unpin_connection! : pool.connection.rollback_transaction.then { pool.lock_thread = false }
  end

  def test_a_plain_lock_ends_with_its_block_inside_a_transaction
    Invoice.transaction { Invoice.with_advisory_lock(name) { nil }.then { refute_predicate self, :taken? } }
  end

  def test_the_dumped_schema_loads
    Invoice.with_advisory_lock(name) { nil }
    source = ActiveRecord.version >= Gem::Version.new("7.2") ? Invoice.connection_pool : Invoice.connection
    File.open(path = "#{Servers.folder}/schema.rb", "w") { |file| ActiveRecord::SchemaDumper.dump(source, file) }
    ActiveRecord::Migration.suppress_messages { load path }
    assert_includes Invoice.connection.schema_names, "fencelock"
  end

  def test_a_transaction_whose_connection_breaks_frees_its_lock
    assert_raises(ActiveRecord::ActiveRecordError) do
      Invoice.transaction do
        Invoice.with_advisory_lock(name, transaction: true) { sql("SELECT pg_terminate_backend(pg_backend_pid())") }
      end
    end
    refute_predicate self, :taken?
  ensure
    Invoice.connection_pool.disconnect!
  end

  def test_a_lost_lease_is_an_error_and_rolls_its_transaction_back
    assert_raises(Fencelock::LockLostError) { Invoice.with_advisory_lock(name) { locks.force_release(name) } }
    assert_raises(Fencelock::LockLostError) do
      Invoice.transaction do
        Invoice.with_advisory_lock(name, transaction: true) do |lease|
          Invoice.create! && locks.force_release(name)
          eventually { !lease.held? }
        end
      end
    end
    assert_equal 0, Invoice.count
  end

  def test_a_transaction_in_the_block_rolls_back_after_a_loss
    before = Invoice.count
    assert_raises(Fencelock::LockLostError) do
      Invoice.with_advisory_lock(name) do |lease|
        Invoice.transaction do
          Invoice.create! && locks.force_release(name)
          eventually { !lease.held? }
        end
      end
    end
    assert_equal [before, false], [Invoice.count, Invoice.connection.transaction_open?]
  end

  def test_break_after_a_loss_rolls_back_the_transaction_around_the_block
    before = Invoice.count
    assert_raises(Fencelock::LockLostError) do
      Invoice.transaction do
        Invoice.with_advisory_lock(name) do |lease|
          Invoice.create! && locks.force_release(name)
          break eventually { !lease.held? }
        end
      end
    end
    assert_equal before, Invoice.count
  end

  def test_a_transaction_commits_in_a_forked_child_and_after_a_release
    commit = -> { Invoice.transaction { Invoice.create!.destroy! } }
    Invoice.with_advisory_lock(name) do |lease|
      child = fork do
        exit!(0) if commit.call
      ensure
        exit!(1)
      end
      assert_predicate Process.wait2(child).last, :success?
      lease.release
      assert commit.call
    end
  end

  def test_an_id_and_its_text_are_one_name_and_so_is_an_array
    Invoice.with_advisory_lock(17) { refute(on_other_thread { Invoice.with_advisory_lock("17", 0) { true } }) }
    assert Invoice.with_advisory_lock(["invoice", 17]) { taken?('["invoice", 17]') }
  end

  def test_a_record_is_no_name
    assert_raises(Fencelock::InvalidArgumentError) { Invoice.with_advisory_lock(Invoice.new) { flunk } }
  end

  def test_an_error_releases_and_a_long_name_works
    assert_raises(IOError) { Invoice.with_advisory_lock("é" * 600) { raise IOError } }
    refute Invoice.advisory_lock_exists?("é" * 600)
  end

  def test_another_client
    Fencelock::AdvisoryLocks.client = "memory:"
    Invoice.with_advisory_lock(name) { refute_predicate self, :taken? }
    Fencelock::AdvisoryLocks.client = Servers::NOWHERE
    assert_raises(ActiveRecord::ConnectionNotEstablished) { Invoice.with_advisory_lock(name, 0) { flunk } }
  ensure
    Fencelock::AdvisoryLocks.client = nil
  end
end
