# frozen_string_literal: true

module Fencelock
  # A job that this thread has taken out of its queue. When the fetch ends, it frees the job's locks, unless the job was
  # seen to return to a queue. So a lock ends with its job even if middleware skips the job or rescues its error.
  # @api private
  class JobFetch
    class << self
      # This is a variable of the thread, not of the fiber, as middleware may run the job in another fiber.
      def current(thread = Thread.current) = thread.thread_variable_get(:fencelock_fetch)

      # Returns a {JobLock}. All users of a fetched job's lock share one, so that the fetch knows what they did.
      def lock(client, name, id, jid, **terms)
        known = current&.find(client, name, id)
        return known.tap { known.update(**terms) } if known

        JobLock.new(client, name, id, **terms).tap { |lock| current.locks << lock if current&.of?(jid) }
      end

      # Whether the fetch will end this lock, as it is not yet known whether the job returns to its queue.
      def decides?(lock, failed:) = current&.locks&.include?(lock) && (failed || current.returned)
    end

    attr_reader :locks
    # Whether a worker that stops has returned the job to its queue.
    attr_accessor :returned

    # `jid` is Sidekiq's id of the job.
    def initialize(locks, jid = nil)
      @locks = locks
      @jid = jid
      @returned = false
      @replaceable = !jid.nil?
    end

    def of?(jid) = !jid.nil? && jid == @jid

    def find(client, name, id) = @locks.find { |lock| [lock.client, lock.name, lock.id] == [client, name, id] }

    # Frees the lock for an equal job that is enqueued in place of the run or after its failure, or both would be lost.
    def give_way_to(successor)
      return if @returned

      @locks.each { |lock| lock.finish(again: false) if (@replaceable || lock.failed?) && lock.name == successor.name }
    end

    # Runs the job's own code, which can't replace the job: one that enqueues itself by a model's callback would loop.
    def performing
      @replaceable = false
      failed = true
      result = yield
      failed = false
      result
    ensure
      @replaceable = failed
    end

    def run
      outer = JobFetch.current
      Thread.current.thread_variable_set(:fencelock_fetch, self)
      @locks.each(&:hold)
      yield
    ensure
      Thread.current.thread_variable_set(:fencelock_fetch, outer)
      finish
    end

    def finish = @locks.each { |lock| lock.finish(again: @returned) }
  end
  private_constant :JobFetch
end
