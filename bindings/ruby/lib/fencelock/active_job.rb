# frozen_string_literal: true

require "active_job"
require "digest/md5"
require_relative "job_lock"
require_relative "active_job/job"

module Fencelock
  # Unique jobs for ActiveJob 6.1 and later on any queue, with the calls and the keys of activejob-uniqueness.
  #
  #   class ReportJob < ApplicationJob
  #     unique :until_executed, lock_ttl: 3.hours, on_conflict: :log
  #   end
  #
  # The locks are those of {Fencelock.client}, unless {Config#redlock_servers=} names a server.
  #
  # {SidekiqLocks} says how long a lock lasts. This module differs from activejob-uniqueness in these ways:
  #
  # - A job releases only its own lock, never the lock of another job with the same arguments. This is also true with
  #   `perform_now`. `unlock!` needs the job's arguments.
  # - A failed job keeps its lock only if it will be retried.
  # - A job that waits for a commit takes its lock after that commit. `perform_later` then returns the job, even if it
  #   turns out to be a duplicate.
  # - With `:while_executing` or `:until_and_while_executing`, a copy that the queue delivers during the job's run waits
  #   for up to 60 s. It is skipped if that run succeeds.
  # - As in the old gem, `ActiveJob.perform_all_later` takes no lock.
  # - If Redis is full, an enqueue raises `Redlock::LockAcquisitionError` only if your program still loads the redlock
  #   gem. In either case, the error has redlock's text and counts as an outage, so `on_redis_connection_error` handles
  #   it.
  # - `redlock_options` has no effect, so a duplicate is refused at once, without retrying the lock.
  # - Custom strategies and the `lock` and `unlock` events are not provided. To observe acquires, subscribe to the
  #   `acquire.fencelock` event.
  #
  # What happens to a job that is enqueued in a transaction depends on its queue:
  #
  # - If the queue waits for the commit, by `enqueue_after_transaction_commit` or `Sidekiq.transactional_push!`, the job
  #   takes its lock after the commit. With `unique` and `on_conflict: :raise`, you get the error only if the lock is
  #   already taken at the call; a later conflict is logged. If the store is down after the commit, a `unique` job is
  #   queued without its lock.
  # - If the queue is a table in your database, the job takes its lock at once, and frees it at a rollback. A refused
  #   job is tried again after the commit. It then waits up to 2 s for the transaction of an equal job, and is queued if
  #   that one is still open.
  # - If the queue gets the job at once, the job is judged at once, and may run before the commit.
  module ActiveJobLocks
    # The base of the errors that programs of activejob-uniqueness rescue.
    class Error < RuntimeError; end
    # Raised for a duplicate job with `on_conflict: :raise`.
    class JobNotUnique < Error; end
    # `unique` was given an unknown strategy.
    class StrategyNotFound < Error; end
    # An action is neither a known name nor callable.
    class InvalidOnConflictAction < Error; end

    # Defaults for the options of `unique`, and the parts of a lock's name.
    class Config
      attr_accessor :lock_ttl, :lock_prefix, :digest_method
      attr_reader :on_conflict, :on_redis_connection_error, :redlock_servers
      # This setting of activejob-uniqueness has no effect.
      attr_accessor :redlock_options

      def initialize
        @lock_ttl = JobLock::DEFAULT_TTL
        @lock_prefix = "activejob_uniqueness"
        @digest_method = Digest::MD5
        @on_conflict = @on_redis_connection_error = :raise
        @redlock_options = {}
      end

      def on_conflict=(action)
        @on_conflict = ActiveJobLocks.check_action(action, :log, :raise)
      end

      def on_redis_connection_error=(action)
        @on_redis_connection_error = ActiveJobLocks.check_action(action, :raise)
      end

      # Sets the server of the locks: an array with one {Client}, or with one target that {Fencelock.connect} accepts.
      def redlock_servers=(servers)
        unless servers.size == 1
          raise Fencelock.invalid("redlock_servers has #{servers.size} servers; give one, which may have replicas")
        end

        @redlock_servers = servers
        @client = nil
      end

      # @api private
      def client = @redlock_servers ? @client ||= JobClient.for(@redlock_servers.first) : Fencelock.client
    end

    @config = Config.new

    class << self
      # The {Config}.
      attr_reader :config

      # Yields the {Config}.
      def configure = yield(config)

      # Turns the locks off, until {reset_manager!}.
      def test_mode! = @off = true

      # Turns the locks on again.
      def reset_manager! = @off = false

      # Frees the locks of the job with this class and these arguments. Raises {InvalidArgumentError} without
      # arguments, as locks can't be freed by a pattern.
      def unlock!(job_class_name: nil, arguments: nil)
        return true if @off

        unless job_class_name && arguments&.any?
          raise Fencelock.invalid("unlock! needs a job's arguments; find other locks by `fencelock ls`, " \
                                  "or call test_mode! in tests")
        end
        key = lock_key(job_class_name, arguments)
        [key, "#{key}:runtime"].each { |name| config.client.force_release(name) }
        true
      end

      # @api private
      def enabled? = !@off

      # @api private
      def lock_key(class_name, arguments)
        json = ActiveSupport::JSON.encode(::ActiveJob::Arguments.serialize(arguments)) if arguments&.any?
        digest = json ? config.digest_method.hexdigest(json) : "no_arguments"
        "#{config.lock_prefix}:#{class_name&.underscore}:#{digest}"
      end

      # @api private
      def check_action(action, *names)
        return action if action.nil? || names.include?(action) || action.respond_to?(:call)

        raise InvalidOnConflictAction, "Unexpected '#{action}' action; give a proc, or one of #{names.join(", ")}"
      end

      # Returns the lock that a serialized job names; nil if it names none.
      # @api private
      def lock_of(data) = (JobLock.read(config.client, data, data["job_id"]) if enabled? && data&.[](JobLock::NAME))

      # Follows the jobs through Sidekiq, if the program has it.
      # @api private
      def watch_sidekiq
        require_relative "active_job/sidekiq" if defined?(::Sidekiq::VERSION) || Gem.loaded_specs.key?("sidekiq")
      end
    end
  end
end

if defined?(ActiveJob::Uniqueness) || Gem.loaded_specs.key?("activejob-uniqueness")
  raise LoadError, "fencelock/active_job replaces activejob-uniqueness; remove that gem from the Gemfile"
end

# The alias that keeps code for activejob-uniqueness working.
ActiveJob::Uniqueness = Fencelock::ActiveJobLocks

ActiveSupport.on_load(:active_job) do
  require "active_job/arguments"
  require "active_support/json"
  Fencelock::ActiveJobLocks::Job.install(self)
  Fencelock::ActiveJobLocks.watch_sidekiq
end
# Sidekiq can fetch or delete a job before Rails has loaded ActiveJob::Base.
Fencelock::ActiveJobLocks.watch_sidekiq if defined?(Sidekiq::VERSION)
ActiveSupport.on_load(:after_initialize) { Fencelock::ActiveJobLocks.watch_sidekiq }
