# frozen_string_literal: true

require_relative "servers"
require "fencelock"
require "connection_pool"
require "redis"
require "redis/namespace"
require "redis/distributed"

# Fencelock.fenced with each supported Redis client.
class TestFenced < Minitest::Test
  IS_OLD = Redis::VERSION.to_i < 5
  %w[redis-clustering redis_client/decorator].each { require _1 } unless IS_OLD
  BYTES = (0..255).to_a.pack("C*")

  def url = Servers.url

  def redis = @redis ||= Redis.new(url:, timeout: HANG_LIMIT)

  def key(suffix = "n") = "{#{name}}:#{suffix}"

  def setup
    Fencelock.logger = nil
    @client = Fencelock.connect(url)
    @lease = @client.lock(name, ttl: 600).acquire
  end

  def teardown = @client.close

  def assert_runs(client, lease = @lease)
    data = Fencelock.fenced(client, lease)
    assert_equal [nil, 5], data.run([:del, key], ["GET", key], ["INCRBY", key, 5]).drop(1)
    assert_equal BYTES, data.run(["SET", key("ü"), BYTES], ["GET", key("ü")]).last.b
    error = assert_raises(Fencelock::BackendError) { data.run(["SET", key, 1.5], ["LPUSH", key, "a"], ["GET", key]) }
    assert_equal ["OK", "WRONGTYPE", "1.5"], (error.replies.map { _1.split.first })
    late = Fencelock.fenced(client, name:, fence: lease.fence - 1)
    assert_equal :refused, assert_raises(Fencelock::LockLostError) { late.run(["DEL", key]) }.reason
    assert_equal ["1.5"], data.run(["GET", key])
  end

  def assert_invalid(pattern, &) = assert_match(pattern, assert_raises(Fencelock::InvalidArgumentError, &).message)

  def assert_refused(pattern, client) = assert_invalid(pattern) { Fencelock.fenced(client, @lease).run(["INCR", key]) }

  # A client that would resend the command after its connection broke must report that failure instead.
  def assert_sends_once(client, error)
    data = Fencelock.fenced(client, @lease)
    assert_equal [1], data.run(["INCR", key])
    redis.call("CLIENT", "KILL", "USER", "sender")
    assert_raises(error) { data.run(["INCR", key]) }
    assert_equal [2], data.run(["INCR", key])
  end

  def sender_options
    redis.call("ACL", "SETUSER", "sender", "on", ">pw", "~*", "+@all")
    {url:, username: "sender", password: "pw", reconnect_attempts: 3}
  end

  def test_redis_rb
    redis.script(:flush)
    assert_runs redis
  end

  def test_redis_rb_does_not_resend = assert_sends_once(Redis.new(**sender_options), Redis::BaseConnectionError)

  def test_a_set_or_an_array_of_leases
    leases = @client.lock_all(%w[a b].map { @client.lock(key(_1), ttl: 600) }).acquire
    writers = [leases, leases.to_a].map { Fencelock.fenced(redis, _1) }
    assert_equal [[1], [2]], (writers.map { _1.run(["INCR", key]) })
    redis.del(key("b"))
    writers.each do |data|
      assert_equal key("b"), assert_raises(Fencelock::LockLostError) { data.run(["DEL", key]) }.lock
    end
    assert_equal "2", redis.get(key)
    assert_invalid(/one holder/) { Fencelock.fenced(redis, []) }
  end

  def test_errors_of_the_client_pass_through
    data = Fencelock.fenced(Redis.new(url: Servers::NOWHERE), @lease)
    assert_raises(Redis::CannotConnectError) { data.run(["GET", key]) }
  end

  def test_threads_share_a_client
    data = Fencelock.fenced(redis, @lease)
    counts = Array.new(4) { Thread.new { Array.new(50) { data.run(["INCR", key]).first } } }.flat_map(&:value)
    assert_equal (1..200).to_a, counts.sort
  end

  def test_a_forked_process_uses_a_connected_client
    data = Fencelock.fenced(redis, name:, fence: @lease.fence)
    data.run(["INCR", key])
    child = fork do
      data.run(["INCR", key])
    ensure
      exit!(0)
    end
    Process.wait(child)
    assert_equal ["2"], data.run(["GET", key])
  end

  def test_large_calls
    data = Fencelock.fenced(redis, @lease)
    assert_equal BYTES * 4096, data.run(["SET", key, BYTES * 4096], ["GET", key]).last.b
    assert_equal 30 * 6000, data.run(*[["RPUSH", key("list"), *1..6000]] * 30).last
  end

  def test_a_mark_serves_a_lock_elsewhere
    other = Fencelock.connect("memory:")
    other.lock(name).synchronize do |lease|
      assert_raises(Fencelock::UnsupportedError) { Fencelock.fenced(redis, lease).run(["INCR", key]) }
      assert_equal [1], Fencelock.fenced(redis, lease, mark: key("mark")).run(["INCR", key])
      assert_equal lease.fence.to_s, redis.get(key("mark"))
    end
  ensure
    other&.close
  end

  def test_a_released_lease_sends_nothing
    data = Fencelock.fenced(Redis.new(url: Servers::NOWHERE), @lease)
    @lease.release
    assert_raises(Fencelock::NotHeldError) { data.run(["INCR", key]) }
  end

  def test_pipelines_and_other_clients_are_refused
    redis.pipelined { |pipeline| assert_refused(/pipeline/, pipeline) }
    redis.multi { |transaction| assert_refused(/transaction/, transaction) }
    redis.pipelined { |_| assert_refused(/pipeline/, redis) } if IS_OLD
    assert_refused(/Distributed/, Redis::Distributed.new([url]))
    assert_refused(/String/, url)
    sentinels = [{host: "127.0.0.1", port: URI(Servers::NOWHERE).port}]
    assert_refused(/replicas/, Redis.new(url: "redis://main", sentinels:, role: :slave))
    assert_nil redis.get(key)
  end

  def test_bad_input
    assert_invalid(/one holder/) { Fencelock.fenced(redis) }
    assert_invalid(/one holder/) { Fencelock.fenced(redis, @lease, fence: 1) }
    assert_invalid(/one holder/) { Fencelock.fenced(redis, name:, fence: "1") }
    [0, -1, 2**64].each { |fence| assert_invalid(/fence is #{fence}/) { Fencelock.fenced(redis, name:, fence:).run } }
    assert_invalid(/mark is empty/) { Fencelock.fenced(redis, @lease, mark: "").run(["GET", key]) }
    data = Fencelock.fenced(redis, @lease)
    assert_invalid(/as an array/) { data.run("GET", key) }
    assert_invalid(/NilClass/) { data.run(["SET", key, nil]) }
    assert_invalid(/is empty/) { data.run([]) }
  end

  def hosts(url) = url.scan(/127\.0\.0\.1:(\d+)/).map { |(port)| {host: "127.0.0.1", port: port.to_i} }

  def test_pools_and_namespaces
    pool = ConnectionPool.new { Redis.new(url:) }
    assert_runs pool
    assert_runs ConnectionPool::Wrapper.new(pool:)
    assert_refused(/prefix/, Redis::Namespace.new(:shop, redis:))
    assert_refused(/prefix/, ConnectionPool.new { Redis::Namespace.new(:shop, redis:) })
  end

  def test_a_cluster
    nodes = hosts(Servers.url("cluster"))
    locks = Fencelock.connect(Servers.url("cluster"))
    cluster = ->(**options) { IS_OLD ? Redis.new(cluster: nodes, **options) : Redis::Cluster.new(nodes:, **options) }
    locks.lock(name, ttl: 600).synchronize do |lease|
      assert_runs cluster.call, lease
      assert_runs RedisClient.cluster(nodes:).new_client, lease unless IS_OLD
      assert_runs RedisClient.cluster(nodes:).new_pool, lease unless IS_OLD
    end
    assert_refused(/replicas/, cluster.call(replica: true))
  ensure
    locks&.close
  end

  unless IS_OLD
    def test_redis_client
      config = RedisClient.config(url:)
      decorated = RedisClient::Decorator.create(Module.new).new(config.new_client)
      [config.new_client, config.new_pool, ConnectionPool.new { config.new_client }, decorated].each do |client|
        redis.script(:flush)
        assert_runs client
      end
      config.new_client.pipelined { |pipeline| assert_refused(/pipeline/, pipeline) }
      config.new_client.multi { |transaction| assert_refused(/transaction/, transaction) }
    end

    def test_redis_rb_does_not_resend_without_the_gem_for_clusters
      cluster = Redis.send(:remove_const, :Cluster)
      assert_sends_once(Redis.new(**sender_options), Redis::BaseConnectionError)
    ensure
      Redis.const_set(:Cluster, cluster)
    end

    def test_redis_client_does_not_resend
      assert_sends_once(RedisClient.new(**sender_options), RedisClient::ConnectionError)
    end

    def test_a_command_builder_that_adds_a_prefix_is_refused
      command_builder = Object.new
      def command_builder.generate((name, key, *others), _options = nil) = [name, "shop:#{key}", *others]
      assert_refused(/prefix/, RedisClient.new(url:, command_builder:))
    end
  end
end
