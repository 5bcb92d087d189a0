# frozen_string_literal: true

module Fencelock
  module SidekiqLocks
    # Finds the waiting job that has a lock, for `on_conflict: :replace`. Redis searches, and sends only the matches.
    # @api private
    module Search
      # How many jobs one request looks at, which bounds the time for which it blocks Redis.
      PAGE = 5000
      # Pages of a queue overlap by this many jobs, as each deletion by another caller moves the later jobs up.
      OVERLAP = 100
      # Returns the size of the page, followed by its jobs that contain a text.
      SEARCH_PAGE = <<~LUA
        local jobs = redis.call("LRANGE", KEYS[1], ARGV[2], ARGV[3])
        local result = {#jobs}
        for _, job in ipairs(jobs) do
          if string.find(job, ARGV[1], 1, true) then table.insert(result, job) end
        end
        return result
      LUA

      class << self
        # Returns Sidekiq's entry for the job with this lock; nil if there is none, or if that job is running.
        def find(name, queue)
          each_match(name[-32..], queue) { |entry| return entry if entry.item[JobLock::NAME] == name }
          nil
        end

        private

        def each_match(digest, queue, &)
          [::Sidekiq::ScheduledSet, ::Sidekiq::RetrySet].each { |set| set.new.scan(digest, PAGE, &) }
          0.step(by: PAGE - OVERLAP) do |first|
            size, *jobs = SidekiqPayloads.run_script(SEARCH_PAGE, ["queue:#{queue}"], [digest, first, first + PAGE - 1])
            jobs.each { |json| yield ::Sidekiq::JobRecord.new(json, queue) }
            break if size < PAGE
          end
        end
      end
    end
    private_constant :Search
  end
end
