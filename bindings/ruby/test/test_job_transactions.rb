# frozen_string_literal: true

require_relative "servers"
ENV["REDIS_URL"] = Servers.url
require "active_record"
require "sidekiq"
require "fencelock/active_job"

ActiveRecord::Base.establish_connection(Servers.url("postgres"))
ActiveRecord::Base.connection.create_table(:rows)
ActiveJob::Base.logger = Logger.new(nil)

class Row < ActiveRecord::Base; end

class OtherDatabase < ActiveRecord::Base
  establish_connection(Servers.url("postgres"))
end

# A queue in the program's database, as those of GoodJob and Delayed Job are.
class TableAdapter
  def enqueue(_job) = Row.transaction(requires_new: true) { Row.create! }

  def enqueue_at(job, _time) = enqueue(job)
end

class FullAdapter < TableAdapter
  def enqueue(_job) = raise(IOError)
end

# Unique ActiveJobs that are enqueued inside a transaction.
class TestJobTransactions < Minitest::Test
  def setup
    key = name
    @job = Object.const_set(name.camelize, Class.new(ActiveJob::Base) { define_method(:lock_key) { key } })
    @job.unique :until_executed, on_conflict: :log
    @job.queue_adapter = :test
  end

  def holder = Fencelock.client.inspect_lock(name).holders.first

  def assert_queued = assert_operator(holder&.remaining.to_f, :>, 86_000)

  def roll_back = Row.transaction(requires_new: true) { yield.then { raise ActiveRecord::Rollback } }

  def assert_lock_follows_the_transaction
    roll_back { Row.transaction(requires_new: true) { assert @job.perform_later } }
    assert_nil holder
    Row.transaction do
      roll_back { assert @job.perform_later }
      assert @job.perform_later
      roll_back { @job.perform_later }
    end
    assert_queued
  end

  def test_a_rollback_leaves_the_lock_of_a_queued_job
    @job.before_enqueue { Row.create! }
    roll_back { assert @job.perform_later }
    assert_queued
  end

  def test_a_queue_in_the_database
    @job.queue_adapter = TableAdapter.new
    assert_lock_follows_the_transaction
  end

  # Jobs can wait for a commit since Rails 7.2.
  if ActiveRecord.respond_to?(:after_all_transactions_commit)
    require "active_job/enqueue_after_transaction_commit"
    ActiveJob::Base.include(ActiveJob::EnqueueAfterTransactionCommit)

    def test_a_job_that_waits_for_the_commit
      @job.enqueue_after_transaction_commit = :always
      assert_lock_follows_the_transaction
      assert_equal 1, @job.queue_adapter.enqueued_jobs.size
    end

    def test_a_job_that_waits_for_two_databases
      @job.enqueue_after_transaction_commit = :always
      roll_back do
        job = OtherDatabase.transaction { @job.perform_later }
        assert job.send(:lock_lifecycle).send(:lock).lease&.held?, "the lock is no longer renewed"
      end
      assert_nil holder
      Row.transaction { OtherDatabase.transaction { @job.perform_later } }
      assert_queued
    end

    def test_a_commit_that_fails
      @job.enqueue_after_transaction_commit = :always
      sql = "CREATE TABLE twins (id int UNIQUE INITIALLY DEFERRED); INSERT INTO twins VALUES (1), (1)"
      assert_raises(ActiveRecord::RecordNotUnique) do
        Row.transaction { @job.perform_later && Row.connection.execute(sql) }
      end
      assert_nil holder
    end

    def test_a_job_that_never_reaches_its_queue_has_no_lasting_lock
      @job.enqueue_after_transaction_commit = :always
      assert_raises(IOError) do
        Row.transaction do |transaction|
          transaction.after_commit { raise IOError }
          @job.perform_later
          assert_operator holder&.remaining.to_f, :<=, 30
        end
      end
      assert_operator holder&.remaining.to_f, :<=, 30
    end

    def test_a_queue_that_fails_after_the_commit
      @job.enqueue_after_transaction_commit = :always
      @job.queue_adapter = FullAdapter.new
      assert_raises(IOError) { Row.transaction { @job.perform_later } }
      assert_nil holder
    end

    # `Sidekiq.transactional_push!` installs such a client. In Sidekiq 7, it needs a gem that Debian lacks.
    def test_a_client_of_sidekiq_that_waits_for_the_commit
      @job.queue_adapter = :sidekiq
      client_class = Class.new(Sidekiq::Client) do
        def push(item) = ActiveRecord.after_all_transactions_commit { super(item.except("client_class")) }
      end
      ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper.sidekiq_options(client_class:)
      assert_lock_follows_the_transaction
      assert_equal 1, Sidekiq::Queue.new.size
    end
  end
end
