# frozen_string_literal: true

require "stringio"
require_relative "servers"
ENV["REDIS_URL"] = Servers.url
require "active_record"
require "sidekiq"
require "fencelock/active_job"
require "fencelock/sidekiq"

ActiveRecord::Base.establish_connection(Servers.url("postgres"))
ActiveRecord::Base.connection.create_table(:rows)
ActiveRecord::Base.connection.create_table(:queued_jobs)
ActiveJob::Base.logger = Logger.new(nil)

class Row < ActiveRecord::Base; end

class QueuedJob < ActiveRecord::Base; end

class OtherDatabase < ActiveRecord::Base
  establish_connection(Servers.url("postgres"))
end

# A queue in the program's database, as those of GoodJob and Delayed Job are.
class TableAdapter
  def enqueue(_job) = Row.transaction(requires_new: true) { QueuedJob.create! }

  def enqueue_at(job, _time) = enqueue(job)
end

class RemoteAdapter < TableAdapter
  def enqueue(_job) = nil
end

class FullAdapter < TableAdapter
  def enqueue(_job) = raise(IOError)
end

# A unique ActiveJob with a lock of its own for each test.
module UniqueJob
  include Watchdog

  def setup
    key = lock_name
    @job = Object.const_set(key.camelize, Class.new(ActiveJob::Base) { define_method(:lock_key) { key } })
    @job.unique :until_executed, on_conflict: :log
    @job.queue_adapter = :test
  end

  def lock_name = "#{self.class.name.underscore}_#{name}"

  def holder = Fencelock.client.inspect_lock(lock_name).holders.first

  def assert_queued = assert_operator(holder&.remaining.to_f, :>, 86_000)

  def roll_back = Row.transaction(requires_new: true) { yield.then { raise ActiveRecord::Rollback } }

  def elsewhere(&) = Thread.new { Row.connection_pool.with_connection(&) }.value

  # Frees the lock, as a worker does that has finished the job.
  def finish_job = Fencelock.client.force_release(lock_name)
end

# The tests for each way in which a job becomes visible only at the commit. `queued` counts the visible jobs.
module CommittedJobs
  include UniqueJob

  def test_the_lock_follows_the_transaction
    roll_back { Row.transaction(requires_new: true) { assert @job.perform_later } }
    assert_nil holder
    Row.transaction do
      roll_back { assert @job.perform_later }
      assert @job.perform_later
      roll_back { @job.perform_later }
    end
    assert_queued
    assert_equal [1, "queued"], [queued, holder.label.split.first]
  end

  def test_a_job_that_is_rolled_back_refuses_no_committed_one
    [-> { Row.transaction { @job.perform_later } }, -> { @job.perform_later }].each.with_index(1) do |enqueue, count|
      finish_job
      roll_back do
        @job.perform_later
        elsewhere { enqueue.call }
      end
      assert_equal count, queued, "[broken promise] a committed change has no job"
      assert_queued
    end
  end

  def test_a_job_that_ends_before_the_commit_refuses_no_job_of_that_transaction
    @job.perform_later
    Row.transaction do
      @job.perform_later
      finish_job
    end
    assert_equal 2, queued, "[broken promise] a committed change has no job"
  end

  def test_a_job_that_is_still_queued_at_the_commit_refuses_an_equal_one
    seen = []
    @job.unique :until_executed, on_conflict: ->(job) { seen << job.job_id }
    @job.perform_later
    duplicate = @job.new
    Row.transaction { duplicate.enqueue }
    assert_equal [1, [duplicate.job_id]], [queued, seen]
  end

  def test_equal_jobs_of_one_transaction_run_once_however_quick_the_worker_is
    finish = method(:finish_job)
    worker = Class.new(Row) { after_commit { finish.call } }
    Row.transaction do |transaction|
      @job.perform_later
      worker.create!
      transaction&.after_commit { finish_job }
      @job.perform_later
    end
    assert_equal 1, queued
  end

  def test_a_conflict_is_raised_while_the_program_can_rescue_it
    @job.unique :until_executed, on_conflict: :raise
    @job.perform_later
    Row.transaction do
      assert_raises(ActiveJob::Uniqueness::JobNotUnique) { @job.perform_later }
      finish_job
    end
    assert_equal 2, queued
  end

  def test_a_commit_that_fails
    sql = "CREATE TABLE twins (id int UNIQUE INITIALLY DEFERRED); INSERT INTO twins VALUES (1), (1)"
    assert_raises(ActiveRecord::RecordNotUnique) do
      Row.transaction { @job.perform_later && Row.connection.execute(sql) }
    end
    assert_equal [0, nil], [queued, holder]
  end
end

# The tests for a job that Rails or Sidekiq holds back until the commit.
module DeferredJobs
  include CommittedJobs

  def test_a_conflict_at_the_commit_drops_no_other_callback
    @job.unique :until_executed, on_conflict: :raise
    called = false
    Row.transaction do |transaction|
      @job.perform_later
      elsewhere { @job.perform_later }
      transaction.after_commit { called = true }
    end
    assert_equal [1, true], [queued, called]
  end

  def test_a_job_is_queued_without_its_lock_if_the_store_is_down_at_the_commit
    Fencelock.logger = Logger.new(log = StringIO.new, level: :warn)
    Fencelock.client = Servers::NOWHERE
    Row.transaction { @job.perform_later }
    assert_equal 1, queued
    assert_match(/queued without its lock/, log.string)
  ensure
    Fencelock.client = Fencelock.logger = nil
  end

  def test_a_job_that_never_reaches_its_queue_has_no_lock
    assert_raises(IOError) do
      Row.transaction do
        Class.new(Row) { after_commit { raise IOError } }.create!
        @job.perform_later
      end
    end
    assert_equal [0, nil], [queued, holder]
  end
end

class TestImmediateQueue < Minitest::Test
  include UniqueJob

  def test_a_rollback_leaves_the_lock_of_a_queued_job
    @job.before_enqueue { Row.create! }
    roll_back { assert @job.perform_later }
    assert_queued
  end

  def test_a_duplicate_is_refused_at_once_and_for_good
    @job.perform_later
    Row.transaction { refute(@job.perform_later).then { finish_job } }
    assert_equal 1, @job.queue_adapter.enqueued_jobs.size
  end

  def test_an_unknown_queue_outside_the_database
    @job.queue_adapter = RemoteAdapter.new
    roll_back do
      assert @job.perform_later
      refute(elsewhere { @job.perform_later })
    end
    assert_queued
  end
end

class TestQueueInTheDatabase < Minitest::Test
  include CommittedJobs

  def setup
    super
    QueuedJob.delete_all
    @job.queue_adapter = TableAdapter.new
  end

  def queued = QueuedJob.count
end

# Jobs can wait for a commit since Rails 7.2.
if ActiveRecord.respond_to?(:after_all_transactions_commit)
  require "active_job/enqueue_after_transaction_commit"
  require "sidekiq/transaction_aware_client"
  ActiveJob::Base.include(ActiveJob::EnqueueAfterTransactionCommit)

  # Stands in for the gem that Sidekiq 7's transactional client calls, which Debian lacks.
  module AfterCommitEverywhere
    def self.after_commit(&) = ActiveRecord.after_all_transactions_commit(&)
  end
  Sidekiq::JobUtil::TRANSIENT_ATTRIBUTES << "client_class"

  class TestDeferredByRails < Minitest::Test
    include DeferredJobs

    def setup
      super
      @job.enqueue_after_transaction_commit = :default
    end

    def queued = @job.queue_adapter.enqueued_jobs.size

    def test_a_job_that_waits_for_two_databases
      roll_back { OtherDatabase.transaction { @job.perform_later } }
      assert_nil holder
      Row.transaction { OtherDatabase.transaction { 2.times { @job.perform_later } } }
      assert_equal 1, queued
      assert_queued
    end

    def test_other_code_that_puts_the_enqueue_off
      later = []
      @job.define_method(:raw_enqueue) { later << -> { super() } }
      2.times { @job.perform_later }
      assert_nil holder
      later.each(&:call)
      assert_equal 1, queued
      assert_queued
    end

    def test_a_queue_that_fails_after_the_commit
      @job.enqueue_after_transaction_commit = :always
      @job.queue_adapter = FullAdapter.new
      assert_raises(IOError) { Row.transaction { @job.perform_later } }
      assert_nil holder
    end
  end

  class TestDeferredBySidekiq < Minitest::Test
    include DeferredJobs

    def setup
      super
      @job.queue_adapter = :sidekiq
      Sidekiq::Queue.new.clear
      wrapper = ActiveJob::QueueAdapters::SidekiqAdapter::JobWrapper
      wrapper.sidekiq_options(client_class: Sidekiq::TransactionAwareClient)
    end

    def queued = Sidekiq::Queue.new.size

    def test_the_test_adapter_in_place_of_sidekiq
      adapter = ActiveJob::QueueAdapters::TestAdapter.new
      @job.define_singleton_method(:queue_adapter) { adapter }
      Row.transaction { 2.times { @job.perform_later } }
      assert_equal 1, adapter.enqueued_jobs.size
    end

    def test_a_job_of_sidekiq_itself
      job = Object.const_set(:PlainJob, Class.new.include(Sidekiq::Job))
      job.sidekiq_options(lock: :until_executed, client_class: Sidekiq::TransactionAwareClient)
      roll_back do
        job.perform_async
        elsewhere { Row.transaction { 2.times { job.perform_async } } }
      end
      assert_equal 1, queued
    end
  end

  class TestDeferredByBoth < TestDeferredBySidekiq
    undef_method :test_a_job_of_sidekiq_itself

    def setup
      super
      @job.enqueue_after_transaction_commit = :always
    end
  end
end
