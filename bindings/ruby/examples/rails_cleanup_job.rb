class CleanupJob < ApplicationJob
  # Each host's scheduler may enqueue this job. Only one run per hour does the work.
  def perform
    Fencelock.client.every("cleanup", 1.hour) do
      Order.where(created_at: ...1.year.ago).delete_all
    end
  end
end
