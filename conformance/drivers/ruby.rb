# frozen_string_literal: true

# Drives fencelock's Ruby API: a thread for each request. See ../README.md.

$LOAD_PATH.unshift(File.expand_path("../../bindings/ruby/lib", __dir__))
require "fencelock"

require "uri"

Cancelled = Class.new(StandardError)
BodyFailed = Class.new(StandardError)

# This is Linux's CLOCK_BOOTTIME. A Ruby that was built for an old system has no name for it.
BOOTTIME = 7

def now = Process.clock_gettime(BOOTTIME, :nanosecond)

def say(line) = $stdout.syswrite("#{line}\n")

def encode(text) = URI.encode_www_form_component(text).gsub("+", "%20")

def fields(pairs) = pairs.map { |key, value| "#{key}=#{encode(value.to_s)}" }.join(" ")

def digit(condition) = condition ? 1 : 0

# Derives an error's kind from its class, such as acquire_timeout from AcquireTimeoutError.
def kind(error)
  name = error.class.name.delete_prefix("Fencelock::").delete_suffix("Error")
  {"LockLost" => "lost", "AcquireCancelled" => "cancelled"}.fetch(name) do
    name.gsub(/(?<=.)[A-Z]/) { |letter| "_#{letter}" }.downcase
  end
end

# A leader watch. An enumerator works only on the thread that began it, and each request has another thread.
class Watch
  def initialize(leaders)
    @requests = Thread::Queue.new
    Thread.new do
      Thread.handle_interrupt(Object => :immediate) do
        while (response = @requests.pop)
          response << advance(leaders)
        end
      end
    end
  end

  def next
    item = Thread::Queue.new.tap { |response| @requests << response }.pop
    item.is_a?(Exception) ? raise(item) : item
  end

  private

  def advance(leaders)
    leaders.next
  rescue StandardError => e
    e
  end
end

# One request of the runner. Each operation is a public method.
class Request
  CLIENTS = {}
  LEASES = {}
  SETS = {}
  WATCHES = {}
  FILES = {}
  THREADS = {}
  # A queue for each running job. Pushing true fails the job, and false finishes it.
  JOBS = {}
  HEARD = []

  attr_reader :number, :op

  def initialize(line)
    @number, @op, *words = line.split
    @args = words.to_h { |word| word.split("=", 2) }
                 .to_h { |key, value| [key.to_sym, URI.decode_www_form_component(value.gsub("+", "%2B"))] }
  end

  # Writes the response. A cancel may come at any time, but interrupts only the API call in `outcome`.
  def answer
    say "#{@number} #{outcome}"
  ensure
    THREADS.delete(@number)
  end

  def holder_fields(error) = error.respond_to?(:holder) ? error.holder.to_h.slice(:label, :fence) : {}

  def fields_for_set(error) = @args[:set] ? {lock: error.lock, cause: digit(error.cause.is_a?(BodyFailed))}.compact : {}

  def outcome
    "ok #{Thread.handle_interrupt(Cancelled => :immediate) { public_send(@op) }}".strip
  rescue Fencelock::Error => e
    loss = e.reason ? {loss: e.reason} : {}
    about = {code: e.code, message: e.message, **loss, retryable: digit(e.retryable?), ambiguous: digit(e.ambiguous?)}
    "err #{kind(e)} #{fields(about.merge(holder_fields(e), fields_for_set(e)))}"
  rescue Cancelled
    "err cancelled"
  rescue BodyFailed
    "err usage message=failed"
  rescue StandardError => e
    "err usage #{fields(message: e.inspect)}"
  end

  def hello
    "name=ruby can=apart,cancel,discard,each_loss,fork,release_twice"
  end

  def connect
    timeout = seconds(:response_timeout) || 5
    options = {prefix: @args[:prefix], response_timeout: timeout, lazy: @args.key?(:lazy)}
    options[:credentials] = -> { File.readlines(@args[:credentials], chomp: true).first(2) } if @args[:credentials]
    CLIENTS[@args[:client]] = Fencelock.connect(@args[:url], **options)
    nil
  end

  def close = client.close && nil

  def acquire = keep(lock.acquire(timeout: seconds(:timeout)))

  def try
    lease = lock.try_acquire
    lease ? keep(lease) : "busy=1"
  end

  def together
    leases = client.lock_all(lock, client.lock(@args[:with])).acquire(timeout: seconds(:timeout))
    %i[lease other].zip(leases) { |number, lease| keep(lease, @args[number]) }
    nil
  end

  def set_section
    locks = Array.new(Integer(@args[:n])) { |at| client.lock("#{@args[:name]}#{at}", ttl: seconds(:ttl)) }
    client.lock_all(locks).synchronize { nil }
  end

  def set_scope
    number = @args[:set]
    locks = @args[:names].split(",").map { |name| client.lock(name, ttl: seconds(:ttl)) }
    client.lock_all(locks).with_locks do |leases|
      SETS[number] = leases
      leases.each_with_index { |lease, at| LEASES["#{number}.#{at}"] = lease }
      leases.on_lost { |reason, lock| say "! set_lost #{fields(set: number, lock:, reason:)}" }
      JOBS[number] = Thread::Queue.new
      say "! working lease=#{number} fence=#{leases.first.fence}"
      raise BodyFailed if JOBS[number].pop
    end
  end

  def check_set = set.check && nil

  def release_set = set.release && nil

  def once
    number = @args[:lease]
    job = lambda do |lease|
      JOBS[number] = Thread::Queue.new
      say "! working lease=#{number} fence=#{lease.fence}"
      raise "the job has failed" if JOBS[number].pop
    end
    name = @args[:name]
    ttl = seconds(:ttl)
    return "ran=#{digit(client.every(name, seconds(:every), ttl:, &job))}" if @args.key?(:every)

    "ran=#{digit(client.once(name, @args[:tick], ttl:, timeout: seconds(:timeout), &job))}"
  end

  def detach = fields(at: now, text: lease.detach(keep: seconds(:keep)))

  def adopt = keep(client.adopt(@args[:text], ttl: seconds(:ttl), label: @args[:label].to_s))

  def campaign
    options = {ttl: seconds(:ttl), label: @args[:label].to_s, outlast_outage: @args[:outlast_outage] == "1"}
    keep(client.election(@args[:name], **options).campaign)
  end

  def watch
    WATCHES[@args[:watch]] = Watch.new(client.election(@args[:name]).watch)
    nil
  end

  def changed
    leader = WATCHES.fetch(@args[:watch]).next
    leader ? fields({leads: 1, label: leader.label, fence: leader.fence}.compact) : "leads=0"
  end

  def fenced
    # The runner starts Ruby without RubyGems, as that is faster.
    require "rubygems"
    require "redis"
    redis = Redis.new(url: @args[:url])
    data = if @args.key?(:lease) || @args.key?(:set)
             Fencelock.fenced(redis, @args.key?(:set) ? set : lease, mark: @args[:mark])
           else
             Fencelock.fenced(redis, name: @args[:name], fence: @args[:fence].to_i, mark: @args[:mark])
           end
    replies = data.run(*@args[:commands].split(";").map { |command| command.split(",", -1) })
    fields(replies: replies.map { |reply| reply || "nil" }.join(","))
  ensure
    redis&.close
  end

  def open_file
    path = @args[:path]
    FILES[@args[:file]] = if @args.key?(:lease)
                            Fencelock::FencedFile.new(path, lease)
                          else
                            Fencelock::FencedFile.new(path, fence: @args[:fence].to_i)
                          end
    nil
  end

  def read_file = file.read&.then { |content| fields(content:) } || "missing=1"

  def replace_file = file.replace(@args[:content]) && nil

  def finish = JOBS.fetch(@args[:lease]).push(@args.key?(:failed)) && nil

  def cancel
    # A request that has already finished has no thread, and needs no cancel.
    THREADS[@args[:request]]&.raise(Cancelled)
    nil
  end

  def held = "#{claim(lease)} held=#{digit(lease.held?)}"

  def check = lease.check && nil

  def renew = lease.renew && nil

  def release
    at = now
    lease.release
    "at=#{at}"
  end

  def leave
    at = now
    lease.leave
    "at=#{at}"
  end

  def drop
    at = now
    LEASES.delete(@args[:lease])
    # Collect on a new thread, which overwrites a cached stack that may still refer to the lease.
    Thread.new { GC.start }.join
    "at=#{at}"
  end

  def inspect
    seen = client.inspect_lock(@args[:name])
    first = seen.holders.first
    about = {}
    about = {foreign: digit(first.foreign), label: first.label, slot: first.slot, fence: first.fence}.compact if first
    fields(holders: seen.holders.size, waiters: seen.waiters, **about)
  end

  def list
    locks = @args[:pattern] ? client.list(@args[:pattern], limit: @args[:limit].to_i) : client.list
    fields(locks: locks.map { |lock| "#{lock.name},#{lock.waiters},#{lock.holders.first.label};" }.join)
  end

  def force_release = "was_held=#{digit(client.force_release(@args[:name]))}"

  def sections
    taken = lock
    spans = Array.new(@args[:n].to_i) do
      taken.synchronize(timeout: seconds(:timeout)) { |lease| "#{lease.fence}:#{now}:#{now}" }
    end
    "spans=#{spans.join(",")}"
  end

  def measure = Fencelock::Measurements.subscribe { |taken| HEARD.concat(taken) } && nil

  def measurements
    Fencelock::Measurements.flush
    told = HEARD.shift(HEARD.size).map do |series|
      head = [series.instrument.name, *series.attributes.map { |pair| pair.join("=") }].join(",")
      "#{head}:#{series.values.map { |value| format("%.9f", value) }.join(",")}"
    end
    fields(series: told.join(";"))
  end

  def fork
    inside, outside = IO.pipe
    child = Process.fork do
      outside.write(in_child)
      outside.close
      exit!(0)
    end
    outside.close
    said = inside.read
    Process.wait(child)
    said
  end

  private

  def client = CLIENTS.fetch(@args[:client])

  def lease = LEASES.fetch(@args[:lease])

  def set = SETS.fetch(@args[:set])

  def file = FILES.fetch(@args[:file])

  def seconds(key) = @args[key] && (@args[key].to_i / 1000.0)

  def lock
    client.lock(
      @args[:name],
      ttl: seconds(:ttl), renew: @args[:renew] != "0", max_hold: seconds(:max_hold),
      min_replicas: @args[:min_replicas].to_i, label: @args[:label].to_s, group: @args[:group],
      shared: @args.key?(:shared), slots: @args[:slots]&.to_i, linger: seconds(:linger),
      confirm_release: @args[:confirm_release] != "0"
    )
  end

  def claim(lease)
    at = now
    remaining = (lease.remaining * 1e9).to_i
    waited = (lease.waited * 1e9).round
    fields(at:, fence: lease.fence, remaining:, replicas: lease.replicas, slot: lease.slot, waited:)
  end

  def keep(lease, number = @args[:lease])
    LEASES[number] = lease
    said = claim(lease)
    return said if @args.key?(:unwatched)

    lease.on_lost { |reason| say "! lost lease=#{number} reason=#{reason} at=#{now}" }
    said
  end

  # Runs in a forked child, where the parent's lease must be lost and the client must still work.
  def in_child
    found = {held: digit(lease.held?)}
    %i[check release].each do |ask|
      lease.public_send(ask)
    rescue Fencelock::LockLostError => e
      found[ask] = e.reason
    end
    lock.synchronize(timeout: seconds(:timeout)) { |own| fields(**found, fence: own.fence) }
  end
end

quiet = ENV.key?("FENCELOCK_DRIVER_QUIET")
Fencelock.logger = Logger.new($stderr, level: quiet ? Logger::UNKNOWN : Logger::DEBUG)
$stdin.each_line do |line|
  request = Request.new(line)
  if request.op == "exit"
    say "#{request.number} ok"
    break
  end
  # The thread waits until it is registered, so that a cancel on the next line finds it.
  listed = Thread::Queue.new
  Request::THREADS[request.number] = Thread.handle_interrupt(Cancelled => :never) do
    Thread.new do
      listed.pop
      request.answer
    end
  end
  listed.close
end
