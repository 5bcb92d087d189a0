# frozen_string_literal: true

require_relative "servers"
require "net/http"
require "open3"
require "redis"

# Rails applications, each in a process of its own.
class TestRailtie < Minitest::Test
  include Servers

  def application(settings)
    <<~RUBY
      $LOAD_PATH.unshift(#{File.expand_path("../lib", __dir__).inspect})
      require "logger"
      require "rails"
      require "fencelock"
      class Shop < Rails::Application
        config.root = #{Servers.folder.inspect}
        config.eager_load = false
        config.secret_key_base = "none"
        config.logger = Logger.new($stdout, level: :warn, progname: "rails")
        #{settings}
      end
      Shop.initialize!
    RUBY
  end

  def output(program, settings: "", **environment)
    environment = {RAILS_ENV: "production", **environment}.transform_keys(&:to_s)
    Open3.capture2e(environment, RbConfig.ruby, "-e", application(settings) + program).first
  end

  def redis(database) = Redis.new(url: Servers.url, db: database)

  def url(database) = "redis://127.0.0.1:#{URI(Servers.url).port}/#{database}"

  def test_the_settings_come_before_the_environment
    lock = 'Fencelock.client.lock("a").synchronize { nil }'
    settings = "config.fencelock.url = #{url(1).inspect}; config.fencelock.prefix = 'shop:'"
    output(lock, settings:, FENCELOCK_URL: Servers::NOWHERE)
    output(lock, FENCELOCK_URL: url(2), REDIS_URL: Servers::NOWHERE)
    output(lock, REDIS_URL: url(3), RAILS_ENV: "test")
    assert_equal([1, 1, 1], {1 => "*shop:a*", 2 => "{a}*", 3 => "{a}*"}.map do |database, key|
                              redis(database).keys(key).size
                            end)
  end

  def test_the_boot_needs_no_server_but_a_usable_url
    assert_match(/booted\n.*config.fencelock.url/m, output("puts :booted; $stdout.flush; Fencelock.client"))
    assert_match(/booted\n\z/, output("puts :booted", settings: "config.fencelock.url = #{Servers::NOWHERE.inspect}"))
    assert_match(/InvalidArgumentError/, output("", settings: "config.fencelock.url = 'http://127.0.0.1:1'"))
  end

  def test_tests_lock_in_memory_and_rails_gets_the_log_and_notifications
    seen = output(<<~RUBY, RAILS_ENV: "test")
      ActiveSupport::Notifications.subscribe("acquire.fencelock") { |event| puts event.payload[:outcome] }
      Process.wait(fork { Fencelock.client.lock("forked").synchronize { nil } })
      logged = Queue.new
      Rails.logger.formatter = ->(*, message) { logged.push(message) && "" }
      lease = Fencelock.client.lock("invoice-17").acquire
      Fencelock.client.force_release(lease.name)
      puts Timeout.timeout(#{HANG_LIMIT}) { logged.pop }
    RUBY
    assert_match(/acquired\nacquired\n.*invoice-17/, seen)
  end

  # Each run has its own thread, as Ruby's conservative GC may find a lease on a stack that is still in use.
  def test_a_forgotten_lease_expires_once_its_run_has_ended
    seen = output(<<~RUBY, RAILS_ENV: "test")
      Fencelock.logger = nil
      Thread.abort_on_exception = true
      client = Fencelock.client
      lock = ->(name) { client.lock(name, ttl: 3) }
      in_run = ->(&work) { Thread.new { Rails.application.executor.wrap(&work) && nil }.join }
      Thread.new { lock.call("kept-service").acquire && nil }.join
      acquired = Queue.new
      Thread.new do
        Rails.application.executor.wrap do
          acquired << (lock.call("kept-running").acquire && nil)
          sleep
        end
      end
      acquired.pop
      in_run.call { lock.call("kept-try").try_acquire && client.election("kept-leader", ttl: 3).campaign }
      20.times do |number|
        in_run.call { lock.call("lost-\#{number}").acquire && client.lock_all([lock.call("lost-set\#{number}")]).acquire }
      end
      Timeout.timeout(#{HANG_LIMIT}) { sleep(0.05) until client.list("lost-*").size < 10 }
      puts client.list("kept-*").size
    RUBY
    assert_equal "4\n", seen
  end

  def test_workers_of_puma_use_the_client_of_their_parent
    File.write(rackup = "#{Servers.folder}/config.ru", application("") + <<~RUBY)
      Fencelock.client.lock("a").synchronize { nil }
      run ->(_) { Fencelock.client.lock("a").synchronize { |lease| [200, {}, ["\#{Process.pid} \#{lease.fence}"]] } }
    RUBY
    port = TCPServer.open("127.0.0.1", 0) { |socket| socket.addr[1] }
    command = ["puma", "--preload", "-w", "2", "-e", "production", "-b", "tcp://127.0.0.1:#{port}", rackup]
    IO.popen({"REDIS_URL" => url(4)}, command) do |puma|
      Timeout.timeout(HANG_LIMIT) do
        2.times { puma.each_line.find { |line| line.include?("booted") } }
      end
      fences = Hash.new { |all, pid| all[pid] = [] }
      eventually do
        answers = Array.new(8) { Thread.new { Net::HTTP.get("127.0.0.1", "/", port).split } }
        answers.map(&:value).each { |pid, fence| fences[Integer(pid)] << Integer(fence) }
        fences.size == 2
      end
      assert_equal fences.values.flatten.uniq, fences.values.flatten
    ensure
      Process.kill("TERM", puma.pid)
      puma.read
    end
  end
end
