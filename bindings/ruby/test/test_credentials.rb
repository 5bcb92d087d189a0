# frozen_string_literal: true

require_relative "servers"
require "fencelock"
require "open3"
require "redis"

# The option `credentials`, and the callables of Redis clients, against a server whose passwords rotate.
class TestCredentials < Minitest::Test
  include Servers

  def url = Servers.url

  def admin = @admin ||= Redis.new(url:)

  def setup
    Fencelock.logger = nil
    @clients = []
    rotate
  end

  def teardown = @clients.each(&:close)

  def connect(...) = Fencelock.connect(...).tap { @clients << _1 }

  # Gives this test's user a new password, and closes that user's connections.
  def rotate
    @password = "secret-#{@rotations = @rotations.to_i + 1}"
    admin.call("ACL", "SETUSER", name, "reset", "on", ">#{@password}", "~*", "&*", "+@all")
    admin.call("CLIENT", "KILL", "USER", name)
  end

  def logged_in? = Redis.new(url:).then { |redis| redis.call("CLIENT", "LIST").tap { redis.close } }.include?(name)

  def succeeds?
    yield
    true
  rescue Fencelock::DeniedError, Fencelock::UnavailableError
    false
  end

  def assert_survives_rotation(client)
    client.lock(name, ttl: 600).synchronize do |lease|
      assert_predicate self, :logged_in?
      rotate
      eventually { succeeds? { lease.renew } }
      assert_predicate self, :logged_in?
    end
  end

  def failure_of(&credentials)
    error = assert_raises(Fencelock::UnavailableError) { connect(url, credentials:, connect_timeout: HANG_LIMIT) }
    refute_includes error.message, "secret"
    error.message
  end

  def test_a_proc = assert_survives_rotation(connect(url, credentials: -> { [name, @password] }))

  def test_a_nil_user_is_that_of_the_url
    assert_survives_rotation connect(url.sub("//", "//#{name}:stale@"), credentials: -> { [nil, @password] })
  end

  def test_a_callable_password_of_a_redis_client_gets_the_user
    assert_survives_rotation connect(Redis.new(url:, username: name, password: ->(user) { @password if user == name }))
  end

  def test_the_option_overrides_the_callable_of_a_redis_client
    assert_survives_rotation connect(Redis.new(url:, password: ->(_) { "no" }), credentials: -> { [name, @password] })
  end

  def test_only_clients_with_the_same_callable_are_shared
    first, second = Array.new(2) { |number| ->(_) { number.to_s } }
    shared = [first, first, second].map do |password|
      Fencelock.client = Redis.new(url:, password:)
      Fencelock.client
    end
    assert_same shared[0], shared[1]
    refute_same shared[0], shared[2]
  ensure
    Fencelock.client = nil
    @clients.concat(shared.to_a)
  end

  def test_a_failure_is_reported_without_the_password
    assert_match(/IOError: the vault is sealed/, failure_of { raise IOError, "the vault is sealed" })
    assert_match(/NoMethodError/, failure_of { @password.fetch(:token) })
    assert_match(/user, password/, failure_of { @password })
    assert_match(/UTF-8/, failure_of { [name, "secret\xFF"] })
    assert_match(/stopped/, failure_of { Thread.exit })
    error = assert_raises(Fencelock::InvalidArgumentError) { connect(url, credentials: "secret") }
    refute_includes error.message, "secret"
  end

  def test_a_forked_process_calls_the_proc
    client = connect(url, credentials: -> { [name, @password] })
    rotate
    children = [-> { client.inspect_lock(name) }, -> { client.lock(name).synchronize { nil } }].map do |call|
      fork do
        eventually { succeeds?(&call) }
        exit!(0)
      ensure
        exit!(1)
      end
    end
    assert_equal [0, 0], (children.map { |child| Process.wait2(child).last.exitstatus })
  end

  def test_no_thread_outlasts_a_closed_client_or_a_failed_connect
    threads = -> { Thread.list.select { _1.name == "fencelock-credentials" } }
    before = threads.call
    client = connect(url, credentials: -> { [name, @password] })
    assert_equal 1, (threads.call - before).size
    client.close
    failure_of { raise "no vault" }
    eventually { (threads.call - before).empty? }
  end

  def test_a_proc_that_hangs_does_not_keep_the_process_alive
    program = <<~RUBY
      called = Thread::Queue.new
      client = Fencelock.connect(ARGV[0], lazy: true, connect_timeout: 600, credentials: -> { called.close && sleep })
      Thread.new { client.inspect_lock("a") }
      called.pop
    RUBY
    command = [RbConfig.ruby, "-I#{__dir__}/../lib", "-rfencelock", "-e", program, url]
    output, status = Timeout.timeout(HANG_LIMIT) { Open3.capture2e(*command) }
    assert_equal ["", 0], [output, status.exitstatus]
  end

  if Redis::VERSION.to_i >= 5
    def test_callables_of_redis_client
      config = RedisClient.config(url:, username: -> { name }, password: ->(user) { @password if user == name })
      assert_survives_rotation connect(config.new_pool)
    end

    def test_a_callable_of_redis_client_may_have_no_password
      client = connect(RedisClient.config(url: Servers.url, password: ->(_) {}))
      assert(client.lock(name).synchronize(&:held?))
    end
  end
end
