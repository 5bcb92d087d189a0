# frozen_string_literal: true

module Fencelock
  module SidekiqLocks
    # Sidekiq's middleware for unique jobs. Requiring "fencelock/sidekiq" installs both the client and the server part.
    module Middleware
      # The handling of duplicates that the client and the server middleware share.
      # @api private
      module Duplicates
        private

        def drop(job, action)
          case action
          when :raise
            raise Conflict, "Item with the key: #{job.name} is already scheduled or processing; " \
                            "#{job} is a duplicate of a job that is queued or running"
          when :log then ::Sidekiq.logger.info("skipping #{job}: a duplicate is queued or running")
          when :reject then ::Sidekiq::DeadSet.new.kill(::Sidekiq.dump_json(job.item), notify_failure: false)
          end
          nil
        end

        def reschedule(job, pool, fields = {})
          item = job.item.merge(fields, "at" => Time.now.to_f + job.reschedule_in)
          (::Sidekiq::VERSION.to_i >= 7 ? ::Sidekiq::Client.new(pool:) : ::Sidekiq::Client.new(pool)).push(item)
          nil
        end
      end
      private_constant :Duplicates

      # Takes the lock when a job is enqueued. `perform_async` returns nil for a duplicate.
      class Client
        include Duplicates

        # The payload field that lets a duplicate be scheduled without a lock. It acquires the lock when it is due.
        POSTPONED = "fencelock_postponed"
        # The pause between two attempts during a `lock_timeout`, in seconds.
        POLL_INTERVAL = 0.1
        private_constant :POSTPONED, :POLL_INTERVAL

        # @api private
        def call(job_class, item, _queue, pool = nil, &)
          # Some initializers add this class to the server's chain too, which gives no pool.
          return yield unless pool

          job = Job.of(item, job_class)
          return yield if job.nil? || item.delete(POSTPONED)

          job.check unless job.accepted?
          lock = job.lock(pool)
          if job.accepted?
            lock.requeue(job.delay, Pushes.seconds)
          elsif !admit(job, lock, pool)
            return refuse(job, pool)
          end
          continue_push(job, lock, &)
        end

        private

        def refuse(job, pool)
          action = job.on_conflict(:client)
          return reschedule(job, pool, POSTPONED => true) if action == :reschedule

          if action != :raise && Fencelock.job_lease&.name == job.name
            ::Sidekiq.logger.warn("skipping #{job}: the job that enqueues it still has its lock; " \
                                  "to let a job enqueue itself, write `lock: :until_and_while_executing`")
          end
          drop(job, action)
        end

        def admit(job, lock, pool)
          deadline = now + (job.timeout || Float::INFINITY)
          until lock.enqueue(job.delay, Pushes.seconds)
            if now >= deadline
              replaced = job.on_conflict(:client) == :replace && delete_queued(job, pool)
              return replaced && lock.enqueue(job.delay, Pushes.seconds)
            end

            # This polls, as a waiter in the lock's queue would get the lock while a worker replaces its lease.
            sleep POLL_INTERVAL
          end
          true
        end

        # Deletes the waiting job that has this lock, and frees the lock. Returns whether there was such a job.
        def delete_queued(job, pool)
          entry = Search.find(job.name, job.item["queue"])
          return false unless entry&.delete

          # A deletion frees every lock but that of :until_expired.
          SidekiqPayloads.locks(entry.item, pool).each { _1.dequeue("expiring") } if job.strategy == :until_expired
          true
        end

        def continue_push(job, lock)
          job.item.update(lock.fields, "lock_ttl" => job.ttl)
          jid = job.item["jid"]
          passed = yield
        ensure
          # Later middleware may have stopped the job.
          passed ? Pushes.add(jid, lock) : lock.reservation&.withdraw
        end

        def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
      end

      # Holds the lock while a job runs. After a failure, the {JobFetch} keeps the lock or frees it.
      class Server
        include Duplicates

        # @api private
        def call(instance, item, _queue, &)
          job = Job.of(item, instance.class) or return yield
          # `perform_inline` comes here without a queue, and no retry follows.
          fetched = item.key?("enqueued_at")
          failed = true
          lock = job.lock(::Sidekiq.redis_pool)
          begin
            ran = lock.run("#{job.name}:run", fetched:, timeout: job.timeout, slots: job.slots, &)
            action = job.on_conflict(:server) unless ran
            JobLock.retrying(lock.id, *(job.redis_error if fetched)) do
              action == :reschedule ? reschedule(job, ::Sidekiq.redis_pool) : drop(job, action)
            end
            failed = false
          ensure
            again = failed ? fetched : action == :reschedule
            lock.finish(again:) unless JobFetch.decides?(lock, failed: failed || again)
          end
          after_unlock(instance) if ran && job.strategy != :until_expired
          ran
        end

        private

        def after_unlock(instance)
          [instance, instance.class].find { |receiver| receiver.respond_to?(:after_unlock) }&.after_unlock
        rescue StandardError => e
          # Raising would make a finished job run again.
          ::Sidekiq.logger.warn("after_unlock of #{instance.class} failed: #{e.inspect}")
        end
      end
    end
  end
end
