# frozen_string_literal: true

# Writes a month's report once its figures have arrived. Further requests for that month are dropped meanwhile.
class ReportJob
  include Sidekiq::Job
  sidekiq_options lock: :until_executed, lock_ttl: 3600, on_conflict: :log, lock_args_method: :month

  def self.month(arguments) = [arguments.first]

  def perform(month, _requested_by)
    Sidekiq.redis do |redis|
      redis.rpush("begun:#{month}", Process.pid)
      _, figures = redis.blocking_call(false, "BLPOP", "figures:#{month}", 90)
      redis.rpush("reports:#{month}", figures)
    end
  end
end
