# frozen_string_literal: true

require_relative "servers"
require_relative "certificates"
require "delegate"
require "fencelock"
require "logger"
require "connection_pool"
require "redis"
require "redis/namespace"
require "redis/distributed"

# Fencelock.connect with the clients of other libraries. Each test looks for the lock's key through that client.
class TestRedisClients < Minitest::Test
  PASSWORD = "p@ss:/w%41rd ?#+ü"
  IS_OLD = Redis::VERSION.to_i < 5
  require "redis-clustering" unless IS_OLD

  def url = Servers.url

  def port = URI(url).port

  def assert_same_server(redis, target = redis, key: name, **options)
    client = Fencelock.connect(target, **options)
    client.lock(name).synchronize { assert_match(/\Afl1-/, redis.get(key)) }
    assert_nil redis.get(key)
  ensure
    client&.close
  end

  def assert_refused(pattern, target)
    error = assert_raises(Fencelock::InvalidArgumentError) { Fencelock.connect(target) }
    assert_match pattern, error.message
    refute_includes error.message, "secret"
  end

  def test_address_and_database
    assert_same_server Redis.new(url:)
    assert_same_server Redis.new(host: "127.0.0.1", port:, db: 3)
  end

  def test_a_parameter_of_ours_that_the_client_ignores_is_refused
    %w[prefix keyPrefix min_replicas].each do |parameter|
      redis = Redis.new(url: "#{url}?#{parameter}=secret")
      [redis, ConnectionPool.new { redis }].each { assert_refused(/#{parameter}.*Fencelock.connect\(url\)/, _1) }
      assert_raises(Fencelock::InvalidArgumentError) { Fencelock.client = redis }
    end
    assert_same_server Redis.new(url: "#{url}?timeout=1")
  end

  def test_a_prefix_in_the_url_is_accepted_beside_another
    redis = Redis.new(url: "#{url}?prefix=billing:")
    assert_same_server Redis::Namespace.new("billing", redis:)
    assert_same_server redis, key: "billing:#{name}", prefix: "billing:"
  end

  def test_a_selected_database_is_refused
    redis = Redis.new(url:).tap(&:ping)
    assert_same_server redis
    redis.call("SELECT", 3)
    [redis, ConnectionPool.new { redis }, Redis::Namespace.new("shop", redis:)].each do |target|
      assert_refused(/selected database 3.*Redis.new\(db: 3\)/, target)
    end
    assert_raises(Fencelock::InvalidArgumentError) { Fencelock.connect(redis, lazy: true) }
    redis.select(4)
    # redis-rb 4 records this selection in its settings.
    IS_OLD ? assert_same_server(redis) : assert_refused(/selected database 4/, redis)
  end

  def test_a_client_that_may_not_tell_its_database_is_accepted
    Redis.new(url:).call("ACL", "SETUSER", "narrow", "on", ">secret", "~*", "&*", "+@all", "-client|info")
    assert_same_server Redis.new(url:, username: "narrow", password: "secret").tap(&:ping)
  end

  def test_a_password_that_the_server_does_not_need
    assert_same_server Redis.new(url:), Redis.new(url:, password: "unused")
  end

  def test_a_user_with_an_odd_password
    Redis.new(url:).call("ACL", "SETUSER", "an:n@", "on", ">#{PASSWORD}", "~*", "&*", "+@all")
    assert_same_server Redis.new(url:, username: "an:n@", password: PASSWORD)
    assert_raises(Fencelock::DeniedError) { Fencelock.connect(Redis.new(url:, username: "an:n@", password: "no")) }
  end

  def test_a_client_with_wrappers_for_tracing
    tracing = Module.new { %i[call set evalsha].each { |method| define_method(method) { |*all, &b| super(*all, &b) } } }
    redis = Class.new(Redis).prepend(tracing).new(url:, db: 3)
    redis._client.singleton_class.prepend(tracing)
    assert_same_server redis
    assert_same_server SimpleDelegator.new(redis)
  end

  def test_a_unix_socket
    assert_same_server Redis.new(path: Redis.new(url:).call("CONFIG", "GET", "unixsocket").to_a.flatten.last, db: 2)
  end

  def test_explicit_options_override_those_of_the_client
    assert_same_server Redis.new(url:), key: "shop:#{name}", prefix: "shop:"
  end

  def tls
    files = Certificates.new(Servers.folder)
    tls_port = TCPServer.open("127.0.0.1", 0) { |socket| socket.addr[1] }
    Redis.new(url:).call("CONFIG", "SET", "tls-ca-cert-file", files.ca_file)
    {"tls-cert-file" => files.cert_file, "tls-key-file" => files.key_file, "tls-port" => tls_port}.each do |setting|
      Redis.new(url:).call("CONFIG", "SET", *setting)
    end
    cert = OpenSSL::X509::Certificate.new(File.read(files.cert_file))
    ["rediss://127.0.0.1:#{tls_port}/1", files, {cert:, key: OpenSSL::PKey.read(File.read(files.key_file))}]
  end

  def test_tls_with_an_own_ca_and_a_client_certificate
    url, files, identity = tls
    redis = Redis.new(url:, ssl_params: {ca_file: files.ca_file, **identity})
    assert_same_server redis
    paths = {ca_file: files.ca_file, cert: files.cert_file, key: files.key_file}
    assert_same_server redis, Redis.new(url:, ssl_params: paths)
    assert_raises(Fencelock::UnavailableError) { Fencelock.connect(Redis.new(url:, ssl_params: identity)) }

    careless = Redis.new(url:, ssl_params: {verify_mode: OpenSSL::SSL::VERIFY_NONE, **identity})
    assert_refused(/danger_accept_invalid_certs/, careless)
    assert_same_server careless, danger_accept_invalid_certs: true

    # The certificate is not valid for this spelling of the address.
    renamed = {host: "::ffff:127.0.0.1", port: URI(url).port, db: 1, ssl: true}
    assert_raises(Fencelock::UnavailableError) { Fencelock.connect(Redis.new(**renamed, ssl_params: paths)) }
    assert_same_server redis, Redis.new(**renamed, ssl_params: {verify_hostname: false, **paths})

    with_store = Redis.new(url:, ssl_params: {cert_store: OpenSSL::X509::Store.new, **identity})
    assert_refused(/cert_store.*tls_ca/, with_store)
    assert_same_server redis, with_store, tls_ca: File.read(files.ca_file)
  end

  def test_a_client_certificate_in_files_is_read_again
    url, files, = tls
    stale = Certificates.new(Dir.mktmpdir(nil, Servers.folder))
    paths = {ca_file: files.ca_file, cert: stale.cert_file, key: stale.key_file}
    client = Fencelock.connect(Redis.new(url:, ssl_params: paths), lazy: true)
    assert_raises(Fencelock::Error) { client.lock(name).try_acquire }
    FileUtils.cp([files.cert_file, files.key_file], File.dirname(stale.cert_file))
    assert_equal name, client.lock(name).synchronize(timeout: HANG_LIMIT, &:name)
  ensure
    client&.close
  end

  def test_what_cannot_be_read_is_refused
    sentinels = [{host: "127.0.0.1", port: 1}]
    assert_refused(/several servers/, Redis::Distributed.new([url]))
    computed = sentinels.map { _1.merge(password: ->(_) { "secret" }) }
    assert_refused(/login of its Sentinels/, Redis.new(url: "redis://main", sentinels: computed))
    assert_refused(/only replicas/, Redis.new(url: "redis://main", sentinels:, role: :slave))
    assert_refused(/hash is no URL/, {url:, password: "secret"})
    assert_refused(/can't be read/, Redis.new(url: "rediss://127.0.0.1:1", ssl_params: {ca_file: "/nonexistent"}))
    assert_refused(/neither PEM/, Redis.new(url: "rediss://127.0.0.1:1", ssl_params: {key: "secret"}))
  end

  def test_the_default_client_is_shared_and_replaceable
    assert_match(/REDIS_URL/, assert_raises(Fencelock::InvalidArgumentError) { Fencelock.client }.message)
    ENV["REDIS_URL"] = Servers::NOWHERE
    assert_same Fencelock.client, Fencelock.client
    assert_raises(Fencelock::UnavailableError) { Fencelock.client.lock(name).try_acquire }
    Fencelock.client = Redis.new(url:)
    first = Fencelock.client
    Fencelock.client = Redis.new(url:)
    assert_same first, Fencelock.client
  ensure
    ENV.delete("REDIS_URL")
    Fencelock.client = nil
  end

  def hosts(url) = url.scan(/127\.0\.0\.1:(\d+)/).map { |(port)| {host: "127.0.0.1", port: port.to_i} }

  def test_pools_and_namespaces
    redis = Redis.new(url:, db: 4)
    pool = ConnectionPool.new { Redis.new(url:, db: 4) }
    assert_same_server redis, pool
    assert_same_server redis, ConnectionPool::Wrapper.new(pool:)
    inner = Redis::Namespace.new(:shop, redis:)
    assert_same_server redis, inner, key: "shop:#{name}"
    assert_same_server redis, ConnectionPool.new { Redis::Namespace.new("eu", redis: inner) }, key: "shop:eu:#{name}"
    assert_same_server redis, inner, prefix: ""
    assert_refused(/namespace.*prefix/, Redis::Namespace.new(-> { "tenant" }, redis:))
  end

  def test_sentinels
    sentinels = hosts(Servers.url("sentinel"))
    primary = Redis.new(**sentinels.first).call("SENTINEL", "MASTERS").first.each_slice(2).to_h["name"] if IS_OLD
    primary ||= RedisClient.new(**sentinels.first).call("SENTINEL", "MASTERS").first["name"]
    assert_same_server Redis.new(url: "redis://#{primary}", sentinels:, db: 5)
    sentinels.each do |sentinel|
      Redis.new(**sentinel).call("ACL", "SETUSER", "watcher", "on", ">#{PASSWORD}", "&*", "+@all")
    end
    login = {username: "watcher", password: PASSWORD}
    assert_same_server Redis.new(url: "redis://#{primary}", sentinels: sentinels.map { _1.merge(login) })
    wrong = Redis.new(url: "redis://#{primary}", sentinels: sentinels.map { _1.merge(login, password: "no") })
    assert_raises(Fencelock::DeniedError) { Fencelock.connect(wrong) }
  end

  def test_a_cluster
    nodes = hosts(Servers.url("cluster")).first(2)
    redis = IS_OLD ? Redis.new(cluster: nodes) : Redis::Cluster.new(nodes:)
    assert_same_server redis
    return if IS_OLD

    assert_same_server redis, RedisClient.cluster(nodes:).new_client
    assert_refused(/fixed_hostname/, RedisClient.cluster(nodes:, fixed_hostname: "127.0.0.1"))
  end

  unless IS_OLD
    def test_redis_client
      config = RedisClient.config(url:, db: 6)
      [config, config.new_client, config.new_pool].each { assert_same_server Redis.new(url:, db: 6), _1 }
    end
  end
end
