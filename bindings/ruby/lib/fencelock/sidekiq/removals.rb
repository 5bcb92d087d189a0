# frozen_string_literal: true

require "securerandom"
require_relative "payloads"
require "sidekiq/api"

module Fencelock
  # Updates the locks of the jobs that Sidekiq's API, web pages or scheduler delete or move.
  # @api private
  module SidekiqRemovals
    # Frees the lock of a job that is deleted from a queue.
    module Delete
      def delete = super.tap { |deleted| SidekiqPayloads.locks(item).each(&:dequeue) if deleted }
    end

    # Frees the lock of a job that is deleted from a set. An entry's own `delete` calls one of these methods.
    module DeleteFromSet
      # The results that mean that a job was deleted. Sidekiq 7 returns Redis' count, and 0 is truthy in Ruby.
      DELETED = [true, 1].freeze

      def delete_by_value(name, value)
        super.tap { |result| SidekiqPayloads.locks_in_json(value).each(&:dequeue) if DELETED.include?(result) }
      end

      def delete_by_jid(score, jid)
        entry = fetch(score, jid).first
        super.tap { |result| SidekiqPayloads.locks(entry&.item).each(&:dequeue) if DELETED.include?(result) }
      end

      def delete(score, jid) = delete_by_jid(score, jid)
    end

    # Frees the lock of a job that a set hands to a block, unless the block queues it again. Newer versions of Sidekiq
    # have these methods, and their `kill_all` calls no death handler.
    module TakeFromSet
      %i[pop_each remove_job].select { |name| ::Sidekiq::JobSet.method_defined?(name) }.each do |name|
        define_method(name) do |*arguments, &block|
          super(*arguments) do |json, *rest|
            JobFetch.new(SidekiqPayloads.locks_in_json(json)).run { block.call(json, *rest) }
          end
        end
      end
    end

    # Keeps the lock of a job that is added to a set without a push, and so without middleware.
    module Schedule
      def schedule(at, item)
        reservations = SidekiqRemovals.requeue(item, at)
        super.tap { reservations.slice!(0..).each(&:confirm) }
      ensure
        reservations&.each(&:withdraw)
      end
    end

    # Extends the lock of a job to its new time. The job stays in its set even if the call fails.
    module Reschedule
      def reschedule(at)
        SidekiqRemovals.requeue(item, at).each(&:confirm) unless parent.is_a?(::Sidekiq::DeadSet)
        super
      end
    end

    # Frees the lock of an accepted job if its push fails or is stopped by middleware. The scheduler has removed the job
    # from its set by then.
    module Push
      def push(item)
        jid = super
      ensure
        SidekiqPayloads.locks(item, redis_pool).each(&:dequeue) unless jid
      end
    end

    # Empties a queue or a set, and frees the locks of exactly the jobs that it had. It renames the key to read those
    # jobs, as others can come and go between a read and Sidekiq's own `clear`.
    module Clear
      # The renamed key expires in case this process dies.
      DETACH = <<~LUA
        if ARGV[1] then redis.call("SREM", KEYS[3], ARGV[1]) end
        if redis.call("EXISTS", KEYS[1]) == 0 then return end
        redis.call("RENAME", KEYS[1], KEYS[2])
        redis.call("EXPIRE", KEYS[2], 86400)
      LUA
      POP_PAGE = <<~LUA
        local is_list = redis.call("TYPE", KEYS[1]).ok == "list"
        local jobs = redis.call(is_list and "LRANGE" or "ZRANGE", KEYS[1], 0, 999)
        if is_list then redis.call("LTRIM", KEYS[1], 1000, -1) else redis.call("ZREMRANGEBYRANK", KEYS[1], 0, 999) end
        return jobs
      LUA

      def clear
        key, *queue = is_a?(::Sidekiq::Queue) ? ["queue:#{name}", name] : [name]
        detached = "#{key}:cleared:#{SecureRandom.hex(8)}"
        SidekiqPayloads.run_script(DETACH, [key, detached, "queues"], queue)
        until (jobs = SidekiqPayloads.run_script(POP_PAGE, [detached], [])).empty?
          jobs.each { |json| SidekiqPayloads.locks_in_json(json).each(&:dequeue) }
        end
        true
      end
      # Sidekiq's alias would call its own method.
      alias 💣 clear # rubocop:disable Naming/AsciiIdentifiers
    end

    # Acquires the locks of a job again for the time `at`, and returns their reservations.
    def self.requeue(item, at)
      SidekiqPayloads.locks(item).each { |lock| lock.requeue(at.to_f - Time.now.to_f) }.filter_map(&:reservation)
    end

    ::Sidekiq::JobRecord.prepend(Delete)
    ::Sidekiq::SortedEntry.prepend(Reschedule)
    ::Sidekiq::Client.prepend(Push)
    ::Sidekiq::Queue.prepend(Clear)
    # The dead set is left out: its jobs have no lock, but a queued copy with the same id may.
    [::Sidekiq::ScheduledSet, ::Sidekiq::RetrySet].each { _1.prepend(DeleteFromSet, TakeFromSet, Schedule, Clear) }
    SidekiqPayloads.sidekiq.death_handlers << lambda do |item, _error|
      fetch = JobFetch.current
      fetch&.of?(item["jid"]) ? fetch.finish : SidekiqPayloads.locks(item).each { _1.finish(again: false) }
    end
  end
  private_constant :SidekiqRemovals
end
