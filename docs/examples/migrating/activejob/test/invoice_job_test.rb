# frozen_string_literal: true

ENV["RAILS_ENV"] = "test"
require_relative "../config/application"
require "minitest/autorun"

Rails.application.initialize!

class InvoiceJobTest < ActiveJob::TestCase
  test "an invoice is queued once until it is sent" do
    assert InvoiceJob.perform_later(17, "ann")
    assert_not InvoiceJob.perform_later(17, "bob")
    assert InvoiceJob.perform_later(18, "bob")
    perform_enqueued_jobs
    assert_equal [17, 18], InvoiceJob.sent
    assert InvoiceJob.perform_later(17, "bob")
  end

  test "another process can't queue the same invoice" do
    Process.wait(fork { exit!(InvoiceJob.perform_later(19, "ann") ? 0 : 1) })
    assert_not InvoiceJob.perform_later(19, "bob")
  end

  test "an operator can free an invoice" do
    InvoiceJob.perform_later(20, "ann")
    InvoiceJob.unlock!(20)
    assert InvoiceJob.perform_later(20, "bob")
  end
end
