class ReportJob
  include Sidekiq::Job

  # Waits while another process writes the report. After a minute the job fails, and Sidekiq tries again later.
  def perform(month)
    Fencelock.client.lock("report-#{month}").synchronize(timeout: 60) do |lease|
      Report.write(month, fence: lease.fence)
    end
  end
end
