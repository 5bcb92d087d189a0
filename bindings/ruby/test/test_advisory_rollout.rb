# frozen_string_literal: true

require_relative "servers"
require "active_record"
require "with_advisory_lock"
require "fencelock/with_advisory_lock"

ActiveRecord::Base.establish_connection(Servers.url("postgres"))

# A process with both gems, beside processes that have only one of them.
class TestAdvisoryRollout < Minitest::Test
  # A program that prints whether it got the lock, and holds the lock until its input ends.
  PROGRAM = <<~RUBY
    ActiveRecord::Base.establish_connection(ARGV[0])
    $stdout.sync = true
    ActiveRecord::Base.with_advisory_lock("a", 0) { puts("held") || $stdin.read } || puts("refused")
  RUBY

  def process_with(gem, &)
    IO.popen([RbConfig.ruby, "-I#{__dir__}/../lib", "-rlogger", "-ractive_record", "-r#{gem}", "-e", PROGRAM,
              Servers.url("postgres")], "r+", &)
  end

  def test_a_process_with_both_gems_excludes_processes_with_either
    %w[with_advisory_lock fencelock/with_advisory_lock].each do |gem|
      ActiveRecord::Base.with_advisory_lock("a") { process_with(gem) { assert_equal "refused\n", _1.gets } }
      process_with(gem) do |other|
        assert_equal "held\n", other.gets
        assert ActiveRecord::Base.advisory_lock_exists?("a")
        assert_raises(WithAdvisoryLock::FailedToAcquireLock) do
          ActiveRecord::Base.with_advisory_lock!("a", 0) do
            flunk
          end
        end
      end
    end
  end
end
