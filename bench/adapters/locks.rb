# frozen_string_literal: true

# Ruby's locks as contenders: locks.rb fencelock|redis|advisory|advisory-drop-in URL. The line protocol is in
# bench/README.md.

require "securerandom"

$LOAD_PATH.unshift(File.expand_path("../../bindings/ruby/lib", __dir__))

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC, :nanosecond)

# Calls the block `count` times, and returns the reply with each call's duration.
def samples(count)
  times = Array.new(count) do
    start = now
    yield
    now - start
  end
  "ok #{times.join(" ")}"
end

# Times a pair on each of `count` new names.
def fresh_samples(locks, prefix, count)
  names = Array.new(count) { |number| "#{prefix}-#{number}" }
  samples(count) { locks.fresh(names.shift) }
end

# redis-rb with the usual two commands: SET NX PX, and a script that compares and deletes. Polls every 10 ms.
class Bare
  RELEASE = 'return redis.call("get", KEYS[1]) == ARGV[1] and redis.call("del", KEYS[1])'

  def initialize(url)
    require "redis"
    @redis = Redis.new(url:)
    @release = @redis.script(:load, RELEASE)
  end

  def acquire(name)
    token = SecureRandom.hex
    sleep 0.01 until @redis.set(name, token, nx: true, px: 10_000)
    -> { @redis.evalsha(@release, [name], [token]) }
  end

  def fresh(name)
    token = SecureRandom.hex
    sleep 0.01 until @redis.set(name, token, nx: true, px: 10_000)
    @redis.evalsha(@release, [name], [token])
  end
end

# The gem with_advisory_lock on ActiveRecord, at its defaults: its waiters retry after a random 50 to 150 ms.
class Advisory
  def initialize(url, gem = "with_advisory_lock")
    # ActiveSupport before 7.1 uses Logger without loading it.
    ["logger", "active_record", gem].each { |library| require library }
    # The pool only limits the connections, of which each waiter needs one.
    ActiveRecord::Base.establish_connection(url:, pool: 250)
    @pool = ActiveRecord::Base.connection_pool
  end

  def synchronize(name, &) = @pool.with_connection { ActiveRecord::Base.with_advisory_lock(name, &) }

  def fresh(name) = ActiveRecord::Base.with_advisory_lock(name) { nil }

  # The gem takes only a block, so a fiber stays in that block until the release.
  def acquire(name) = Fiber.new { synchronize(name) { Fiber.yield } }.tap(&:resume).method(:resume)

  def connections(count)
    @pool.disconnect!
    Array.new(count) { @pool.checkout }.each { |connection| @pool.checkin(connection) }
  end
end

# fencelock's drop-in for with_advisory_lock.
class AdvisoryDropIn < Advisory
  def initialize(url) = super(url, "fencelock/with_advisory_lock")
end

# fencelock's gem.
class Ours
  def initialize(url)
    require "fencelock"
    @client = Fencelock.connect(url)
    @known = Hash.new { |known, name| known[name] = @client.lock(name) }
  end

  def fresh(name) = @client.lock(name).synchronize { nil }

  def acquire(name) = @known[name].acquire.method(:release)

  # A scope that doesn't wait for its release.
  def scope(name)
    lock = @client.lock(name, confirm_release: false)
    -> { lock.synchronize { nil } }
  end
end

# When acquire was called, when it returned, and when release was called.
def section(locks, name, hold_s = 0)
  requested = now
  work = lambda do
    acquired = now
    sleep hold_s if hold_s.positive?
    [requested, acquired, now]
  end
  return locks.synchronize(name) { work.call } if locks.respond_to?(:synchronize)

  release = locks.acquire(name)
  work.call.tap { release.call }
end

kinds = {"fencelock" => Ours, "redis" => Bare, "advisory" => Advisory, "advisory-drop-in" => AdvisoryDropIn}
locks = kinds.fetch(ARGV[0]).new(ARGV[1])
optional = %w[scope connections].select { |op| locks.respond_to?(op) }
ops = (%w[fresh pair handoff loop flight cycle trickle] + optional).join(",")
poll_ms = {"redis" => 10, "advisory" => 100}.fetch(ARGV[0], 0)
held = {}
pass = ->(name) { locks.acquire(name).call }
pass = ->(name) { locks.synchronize(name) { nil } } if locks.respond_to?(:synchronize)
$stdout.sync = true
$stdin.each_line do |line|
  request, name, *numbers = line.split
  numbers.map!(&:to_i)
  puts(
    case request
    when "hello" then "ok name=#{ARGV[0]} ops=#{ops} poll_ms=#{poll_ms}"
    when "fresh" then fresh_samples(locks, name, numbers[0])
    when "pair" then samples(numbers[0]) { pass[name] }
    when "scope" then locks.scope(name).then { |scope| samples(numbers[0]) { scope.call } }
    when "cycle"
      start = now
      numbers[0].times { pass[name] }
      "ok #{now - start}"
    when "flight"
      start = now
      task = ->(prefix) { numbers[1].times { |number| locks.fresh("#{prefix}-#{number}") } }
      Array.new(numbers[0]) { |i| Thread.new("#{name}-#{i}", &task) }.each(&:join)
      "ok #{now - start}"
    when "loop"
      moments = []
      moments.concat(section(locks, name, numbers[1] / 1e6)) while now < numbers[0]
      "ok #{moments.join(" ")}"
    when "trickle"
      waiters = Array.new(numbers[0]) do
        sleep numbers[1] / 1e6
        Thread.new { section(locks, name) }
      end
      puts "waiting"
      "ok #{waiters.flat_map(&:value).join(" ")}"
    when "connections"
      locks.connections(numbers[0])
      "ok"
    when "hold"
      held[name] = locks.acquire(name)
      "ok"
    when "wait"
      puts "waiting"
      held[name] = locks.acquire(name)
      "ok #{now}"
    when "free"
      start = now
      held.delete(name).call
      "ok #{start}"
    else "err not understood: #{line}"
    end
  )
end
