# frozen_string_literal: true

# Ruby's locks on Redis as contenders: locks.rb fencelock|redis URL. The line protocol is in bench/README.md.

require "securerandom"

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC, :nanosecond)

# The answer that says how long each of so many calls of the block took.
def samples(count)
  times = Array.new(count) do
    start = now
    yield
    now - start
  end
  "ok #{times.join(" ")}"
end

# redis-rb with the usual two commands: SET NX PX, and a script that compares and deletes. Asked each 10 ms.
class Bare
  RELEASE = 'return redis.call("get", KEYS[1]) == ARGV[1] and redis.call("del", KEYS[1])'

  def initialize(url)
    require "redis"
    @redis = Redis.new(url: url)
    @release = @redis.script(:load, RELEASE)
  end

  def acquire(name)
    token = SecureRandom.hex
    sleep 0.01 until @redis.set(name, token, nx: true, px: 10_000)
    -> { @redis.evalsha(@release, [name], [token]) }
  end
end

# Ours.
class Ours
  def initialize(url)
    $LOAD_PATH.unshift(File.expand_path("../../bindings/ruby/lib", __dir__))
    require "fencelock"
    @client = Fencelock.connect(url)
    @known = Hash.new { |known, name| known[name] = @client.lock(name) }
  end

  def acquire(name) = @known[name].acquire.method(:release)

  # A scope that doesn't wait for its release.
  def scope(name)
    lock = @client.lock(name, confirm_release: false)
    -> { lock.synchronize { nil } }
  end
end

locks = {"fencelock" => Ours, "redis" => Bare}.fetch(ARGV[0]).new(ARGV[1])
ops = "pair,handoff,flight,cycle#{",scope" if locks.respond_to?(:scope)}"
held = {}
pass = ->(name) { locks.acquire(name).call }
$stdout.sync = true
$stdin.each_line do |line|
  request, name, *numbers = line.split
  numbers.map!(&:to_i)
  puts(
    case request
    when "hello" then "ok name=#{ARGV[0]} ops=#{ops} poll_ms=#{ARGV[0] == "redis" ? 10 : 0}"
    when "pair" then samples(numbers[0]) { pass[name] }
    when "scope" then locks.scope(name).then { |scope| samples(numbers[0]) { scope.call } }
    when "cycle"
      start = now
      numbers[0].times { pass[name] }
      "ok #{now - start}"
    when "flight"
      start = now
      Array.new(numbers[0]) { |i| Thread.new { numbers[1].times { pass["#{name}:#{i}"] } } }.each(&:join)
      "ok #{now - start}"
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
