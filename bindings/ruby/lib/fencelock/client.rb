# frozen_string_literal: true

module Fencelock
  # Connects to a server, such as redis://localhost:6379/0, and returns a {Client}. Without a URL, it uses the
  # environment variable FENCELOCK_URL.
  #
  # A client of redis-rb or redis-client can stand for the URL, as can its configuration, a `ConnectionPool`, a
  # `Redis::Namespace` or `Sidekiq`. Its address, login, TLS, database and namespace are used, but not its connections.
  # A user or a password that is a callable becomes `credentials`. Explicit options override these settings. A client
  # is refused if it has selected another database than its settings name, or if redis-rb has ignored one of fencelock's
  # parameters in its URL.
  #
  # Options, times in seconds:
  #
  # - `prefix`: prepended to every lock's name. Clients with different prefixes don't exclude each other. Default none.
  # - `connect_timeout`, `response_timeout`: how long connecting and a response of the server may take. Default 5.
  # - `recovery_pause`: how long Redis grants no lock after a restart or a fail-over, so that holders can restore their
  #   leases: 1 to 3600, or 0 for no pause. No TTL may be longer. It must agree with the URL's `recovery_pause`, and
  #   other stores accept only 0. Default: about 1 s, which limits no TTL.
  # - `danger_accept_unsafe_server`: whether to take locks on a Redis that reports that it can't keep them, such as one
  #   with the eviction policy `allkeys-lru`. Two clients can then hold one lock. Default false: `connect` and each
  #   acquire raise {UnsupportedError}.
  # - `lazy`: whether to connect at the first use of a lock. Default false.
  # - `credentials`: a proc that returns `[user, password]` for Redis or PostgreSQL; a nil user is the URL's. It runs on
  #   a thread of its own before new connections are opened. If it raises, its last result is used. On Kubernetes,
  #   the password is the bearer token.
  # - `tls_ca`, `tls_cert`, `tls_key` (texts in PEM), `tls_server_name`, `tls_min_version` ("1.2" or "1.3") and
  #   `danger_accept_invalid_certs`: options for rediss://, postgres://, kubernetes:// and zookeeper+tls:// URLs.
  # - `tls_cert_file`, `tls_key_file`: paths in place of `tls_cert` and `tls_key`, read again for each connection.
  #
  # Raises {InvalidArgumentError} if the URL or an option can't be used, {UnavailableError} if the server can't be
  # reached, and {DeniedError} if the server refuses the password.
  def self.connect(url = nil, connect_timeout: nil, response_timeout: nil, recovery_pause: nil, **options)
    refuse_block("connect", "use the client that it returns") if block_given?
    check_danger(options[:danger_accept_unsafe_server])
    url, options = RedisClients.resolve_checked(url, options)
    start_log unless @log_pid == Process.pid
    Spans.use(:notifications, Notifications) if defined?(::ActiveSupport::Notifications)
    credentials = options[:credentials]&.then { |function| CredentialSource.new(function) }
    settings = FencelockCalls::ClientSettings.new(
      connect_timeout: connect_timeout && millis(:connect_timeout, connect_timeout),
      response_timeout: response_timeout && millis(:response_timeout, response_timeout),
      recovery_pause: pause_millis(recovery_pause), credential_source: credentials&.handle,
      **options.except(:credentials)
    )
    client = Client.new(call_uniffi { FencelockCalls.connect(url, settings) }, credentials, Store.new(url, options))
  ensure
    credentials&.stop unless client
  end

  # Converts `recovery_pause`. {millis} would make a negative time zero, which turns the pause off.
  # @api private
  def self.pause_millis(seconds)
    return if seconds.nil?

    millis(:recovery_pause, seconds).tap do
      raise invalid("recovery_pause is #{seconds}; give your longest TTL, or 0 for no pause") if seconds.negative?
    end
  end

  # Accepts only a boolean for `danger_accept_unsafe_server`. Any string would count as true, even the "false" of an
  # environment variable.
  # @api private
  def self.check_danger(accept)
    return if [nil, true, false].include?(accept)

    raise invalid("danger_accept_unsafe_server is #{accept.inspect}; give true or false")
  end
  private_class_method :pause_millis, :check_danger

  # A client that holds a lock. Times are in seconds. A client of another library has no `fence` and no `ttl`.
  Holder = Struct.new(:id, :label, :fence, :ttl, :remaining, :foreign, :slot, keyword_init: true) do
    # @api private
    def self.of(details)
      new(
        id: details.id, label: details.label, fence: details.fence, foreign: details.foreign, slot: details.slot,
        ttl: details.ttl && (details.ttl / 1000.0), remaining: details.remaining && (details.remaining / 1000.0)
      )
    end
  end

  # The {Holder}s of a lock, none if it was free, and the number of waiters in the queue.
  Inspection = Struct.new(:holders, :waiters, keyword_init: true) do
    # The lock's name, without the client's prefix. It is no member, so `==` and `to_h` cover only the lock's state.
    attr_accessor :name
  end

  # A connection to a lock server, or to a group of servers. {Fencelock.connect} creates it.
  #
  # {#lock} returns a {Lock}, and acquiring that gives a {Lease}. The client renews its leases in the background, and
  # reconnects by itself. Create one for the whole program: all threads and forked processes can use it. Failed calls
  # raise a subclass of {Error}.
  #
  # @example
  #   # A memory: store needs no server. In production, use a URL such as redis://localhost:6379/0.
  #   client = Fencelock.connect("memory:")
  #   client.lock("invoice-17").synchronize(timeout: 5) do |lease|
  #     puts "writing with fencing token #{lease.fence}"
  #   end
  #   client.close
  class Client
    # The clients that still renew a lease whose {Lease} object was garbage-collected without a release. This hash keeps
    # them alive until they close, as collecting such a client would end the renewal.
    WITH_FORGOTTEN_LEASES = {}.compare_by_identity
    private_constant :WITH_FORGOTTEN_LEASES

    # @api private
    attr_reader :events, :store

    # @api private
    def initialize(handle, credentials, store)
      @handle = handle
      @store = store
      @credentials = credentials
      @events = Events.new(handle)
      # Install the hooks before the first acquire, so that they see whether its transaction has begun as read-only.
      Transactions::Hooks.install
      ObjectSpace.define_finalizer(self, self.class.finalizer(handle, @events, credentials))
    end

    # @api private
    def self.finalizer(handle, events, credentials)
      proc do
        next if Fencelock.ending?

        # A finalizer that joins a thread can hang for ever, so another thread stops the client's own.
        Thread.new do
          events.stop
          Native.fencelock_client_free(handle)
          credentials&.stop
        end
      rescue ThreadError
        # Without a thread to spare, the client stays open until the process ends.
        nil
      end
    end

    # Keeps the client from being garbage-collected. A finalizer calls this, so it must not lock a mutex.
    # @api private
    def keep_until_closed = WITH_FORGOTTEN_LEASES[self] = true

    # Returns the native handle for a call that may open a connection.
    # @api private
    def handle
      @credentials&.ensure_thread
      @handle
    end

    # Returns the {Lock} with this name, which has 1 to 512 bytes with the client's prefix. Nothing is sent until the
    # lock is acquired. A collection is no name, and raises {InvalidArgumentError}: see {#lock_all}.
    #
    # Options, times in seconds:
    #
    # - `ttl`: how long a crashed holder blocks the others, 0.05 to 3600, without `renew` to 86400. Default 10, on
    #   Kubernetes 30.
    # - `renew`: whether the lease is renewed in the background, at each third of its TTL. Default true.
    # - `max_hold`: the longest time that a lease is held. Then it is lost, and the lock is free. Default: no limit.
    # - `min_replicas`: how many replicas of the server must have the lock before it is granted or renewed.
    #   Default: the URL's, or 0.
    # - `label`: a text about the holder that {#inspect_lock} shows, at most 128 bytes. Default: host and process id.
    # - `group`: the name under which the lock appears in metrics, such as "orders": 1 to 64 bytes. Leave IDs out of it,
    #   as a process tracks at most 100 groups. Default "default".
    # - `shared`: whether others may hold the lock too if they also set `shared`: a read-write lock. Default false.
    # - `slots`: how many holders the lock may have, 1 to 1024: a semaphore. {Lease#slot} is a holder's slot.
    # - `linger`: how long this client may keep the lock for its own threads while another client waits: 0.001 to 1,
    #   such as 0.02. The next thread gets the lock in microseconds. By default, each release goes to the server.
    # - `confirm_release`: whether {Lock#synchronize} waits for the server's response. Without that wait, it takes one
    #   round trip instead of two. A loss that only the response shows is then logged, not raised. Default true.
    # - `outlast_outage`: whether a wait without a timeout goes on through an outage of any length. Default false: it
    #   raises {UnavailableError} after 30 s without the server.
    # - `until_commit`: whether a lock that is released inside a transaction of Active Record stays held until that
    #   transaction ends. Turn it off for a lock that protects no rows. Default true.
    def lock(name, **options)
      Fencelock.refuse_block("lock", "use lock(name).synchronize { … }") if block_given?
      Lock.new(self, Fencelock.lock_name(name), Options.shared(options))
    end

    # Takes over the lease that {Lease#detach} has turned into this text. The new lease has a greater fencing token, so
    # a text works only once. No waiter gets the lock in between. The options are those of {#lock}.
    #
    # With a block, it is like {Lock#synchronize}. Without one, it returns the lease, which the caller must release.
    #
    # Raises {LockLostError} with the reason :refused if the lease has ended or was adopted before, and
    # {InvalidArgumentError} for a damaged text, or one from a client with another prefix. After {UnavailableError},
    # call again with the same text. If Timeout or Thread#raise ends the call, a lease that it has got is released.
    def adopt(text, **options, &block)
      raise Fencelock.invalid("adopt was given a #{text.class}; give the text of detach") unless text.is_a?(String)

      lock = lock(Native.bytes(:fencelock_detached_name, text, text.bytesize), **options).adopting(text)
      block ? lock.synchronize(&block) : lock.acquire
    end

    # Combines 1 to 10,000 different locks into {Locks}, which are acquired together: all of them, or none. Give locks,
    # which may belong to other clients, or names, which get the default options, or arrays of these. Remove duplicates
    # by `uniq`. Callers can't deadlock, in whatever order they name the locks.
    #
    #   client.lock_all("from", "to").synchronize { |x, y| move(x.fence, y.fence) }
    def lock_all(*locks)
      Fencelock.refuse_block("lock_all", "use lock_all(…).with_locks { |leases| … }") if block_given?
      Locks.new(locks.flatten.map { |item| to_lock(item) })
    end

    # Returns an {Election}, in which the holder of the lock with this name is the leader. `label` is a text about this
    # candidate that {Election#leader} shows. The other options are those of {#lock}.
    def election(name, label: "", **options)
      Fencelock.refuse_block("election", "use election(name).campaign { … }") if block_given?
      Election.new(self, lock(name, label:, **options).for_campaign)
    end

    # Runs the block, a job, on only one host for each tick. A tick is a string that is the same on all hosts, such as
    # the scheduled time of the run. Returns whether the job ran here.
    #
    #   client.once("report", "2026-12-17T02:00") { |lease| write_report(lease.fence) }
    #
    # All hosts may call this method, at any time. One runs the job, and the others wait until the job is done. If that
    # host dies, or the block raises, the next host runs the job.
    #
    # Inside a transaction of Active Record, the job is done at the commit, and not after a rollback.
    #
    # End the block early by `next`. After `return`, `break` or `throw`, the job is not done, and a warning is logged.
    #
    # `timeout` is the longest wait in seconds. By default, there is no limit. `keep` is how many seconds a finished job
    # is remembered, counted from its start. Default: 7 days. The other options are those of {#lock}.
    #
    # Raises {AcquireTimeoutError} if the timeout expired while another host still ran the job. Raises
    # {LockLostError} if the lease was lost. Another host may then run the job again.
    def once(name, tick, timeout: nil, keep: nil, **options, &job)
      raise ArgumentError, "once needs a block that does the job" unless job

      keep = keep ? [Fencelock.millis(:keep, keep), 1].max : 0
      Once.run(lock(name, **options).once(Fencelock.utf8(tick), keep), timeout, job)
    end

    # Runs the block, a periodic job, if it is due and no other host is running it. Returns whether the job ran here;
    # false comes at once.
    #
    #   client.every("cleanup", 60) { |lease| clean_up(lease.fence) }
    #
    # This starts no timer: call it on each host at the start and then once in each period, or at a fixed hour. The
    # period is 1 second to 366 days, and on Kubernetes 5 seconds or more. The job then runs once in each period, and
    # runs never overlap. A caller may come up to half a period early, so timers that jitter by less than that skip no
    # tick. Missed periods are not made up. If the block raises, or its host dies, the next caller runs the job. The
    # options are those of {#lock}.
    #
    # Inside a transaction of Active Record, the job is done at the commit, and not after a rollback. In a Sidekiq job,
    # it waits for an interrupted run of that same job, as after a deploy, and its label ends with the pid and the jid.
    #
    # End the block early by `next`. After `return`, `break` or `throw`, the job is not done, and a warning is logged.
    #
    # Raises {UnavailableError} in an outage, and {UnsupportedError} on ZooKeeper. Raises {LockLostError} if the lease
    # was lost. Another host may then run the job again.
    def every(name, period, **options, &job)
      raise ArgumentError, "every needs a block that does the job" unless job

      millis = Fencelock.millis(:period, period)
      JobRerun.run(self, name, options) { |given| Once.run_if_due(lock(name, **given).every(millis), job) }
    end

    # Returns the holders of a lock and the number of waiters as an {Inspection}, without changing the lock. Use it for
    # diagnostics only, as the result may be out of date when it arrives.
    def inspect_lock(name) = inspection(Fencelock.call_uniffi { FencelockCalls.inspect(handle, name) })

    # Returns an {Inspection} of each lock that any client holds or waits for: the first `limit`, sorted by name.
    #
    # The pattern is compared with names without the client's prefix. `*` stands for any text, `?` for one character,
    # and nothing else is special.
    #
    # On Redis it scans all keys in small steps, whatever the pattern, and raises if the server refuses `SCAN`. It omits
    # locks that only other libraries use, and markers of finished jobs unless the pattern ends with `:done`.
    def list(pattern = "*", limit: 1000)
      Fencelock.call_uniffi { FencelockCalls.list_locks(handle, pattern, limit) }.map { |seen| inspection(seen) }
    end

    # Waits until the id of the lock's first holder differs from `known`, and returns an {Inspection}. An empty `known`
    # stands for a free lock, and nil waits for no change.
    # @api private
    def await_change(name, known)
      inspection(Fencelock.call_uniffi { FencelockCalls.await_change(handle, name, known) })
    end

    # Takes a lock away from its holder, and hands it to the first waiter. Returns whether the lock was held. The holder
    # loses its lease at once, but its code keeps running. Only a check of the fencing token rejects its late writes.
    def force_release(name)
      Fencelock.call_uniffi { FencelockCalls.force_release(handle, name) }
    end

    # Acts on a lock if this owner token holds it, and returns whether it did. `action` is a key of
    # `Native::TOKEN_ACTIONS`. For `:release_holder`, the token is the id of a {Holder}.
    # @api private
    def token_action(name, token, action, seconds = 0)
      name = Fencelock.utf8(name)
      results = Native.results
      status = Native.fencelock_token_action(
        handle, name, name.bytesize, token, token.bytesize, Native::TOKEN_ACTIONS.fetch(action),
        Fencelock.millis(:seconds, seconds), 0,
        results.done, FFI::MemoryPointer.new(:uint64), results.error
      )
      raise Fencelock.take_error(results.error) unless status.zero?

      results.done.read_int32 != 0
    end

    # Fails every waiting call with {ClosedError}, releases every lease and closes the connections.
    # It gives up once the server has confirmed no release for about 1 s.
    #
    # `grace` is how many seconds running work may take to finish before that. Meanwhile, no new lock is acquired, and
    # leases are renewed until their holders release them. Default 0.
    #
    # Inside a transaction of Active Record, a client that has leases closes only when that transaction has ended.
    def close(grace: 0)
      # Detects a Signal.trap handler, where this raises ThreadError. A handler must not wait for the interrupted code.
      Mutex.new.synchronize { nil }
      millis = Fencelock.millis(:grace, grace)
      transactions = Transactions.current
      is_postponed = transactions && Fencelock.call_uniffi { FencelockCalls.has_leases(@handle) }
      is_postponed ? transactions.after_end { close_now(millis) } : close_now(millis)
      nil
    rescue ThreadError
      Thread.new { close(grace:) }
    end

    def inspect = "#<Fencelock::Client>"

    private

    def close_now(grace_millis)
      Fencelock.call_uniffi { FencelockCalls.close(@handle, grace_millis) }
      WITH_FORGOTTEN_LEASES.delete(self)
      @credentials&.stop
    end

    def to_lock(item)
      case item
      when Lock then item
      when String, Symbol, Integer then lock(item)
      else raise Fencelock.invalid("lock_all was given a #{item.class}; give locks or names, or arrays of them")
      end
    end

    def inspection(seen)
      holders = seen.holders.map { |holder| Holder.of(holder) }
      Inspection.new(holders:, waiters: seen.waiters).tap { |lock| lock.name = seen.name }
    end
  end
end
