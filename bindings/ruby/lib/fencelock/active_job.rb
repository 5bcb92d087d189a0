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
