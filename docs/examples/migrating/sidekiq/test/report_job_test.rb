# frozen_string_literal: true

require_relative "../config/boot"
require "minitest/autorun"
require "timeout"

class ReportJobTest < Minitest::Test
  def await(list) = Sidekiq.redis { |redis| redis.blocking_call(false, "BLPOP", list, 90) }.last

  def start_worker
    spawn(RbConfig.ruby, Gem.bin_path("sidekiq", "sidekiq"), "-r", "./config/boot.rb", "-c", "2", out: File::NULL)
  end

  def test_a_month_is_queued_or_running_only_once
    assert ReportJob.perform_async("2026-12", "ann")
    assert_nil ReportJob.perform_async("2026-12", "bob")

    workers = Array.new(2) { start_worker }
    assert_includes workers, await("begun:2026-12").to_i
    assert_nil ReportJob.perform_async("2026-12", "bob")
    assert ReportJob.perform_in(600, "2027-01", "bob")

    Sidekiq.redis { |redis| redis.rpush("figures:2026-12", "17 orders") }
    assert_equal "17 orders", await("reports:2026-12")
    Timeout.timeout(90) { sleep 0.01 until ReportJob.perform_in(600, "2026-12", "bob") }
  ensure
    workers&.each { |pid| Process.kill("KILL", pid) && Process.wait(pid) }
  end
end
