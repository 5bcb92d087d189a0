# frozen_string_literal: true

require_relative "fenced/packing"
require_relative "fenced/senders"

module Fencelock
  # Returns a {Fenced}, whose commands Redis runs only for the holder of a lock. Nothing is sent yet.
  #
  # `redis` is the program's own client of redis-rb or redis-client, also for a cluster, or a `ConnectionPool` of them.
  # Give a `lease`, or else the lock's `name`, including the client's prefix, and the `fence`.
  #
  # With {Leases} or an array of leases, the commands run only while all of them are held. {Fenced#run} raises
  # {UnsupportedError} for more than 500 locks, for locks in several slots or on several servers, and with a `mark`.
  #
  # By default, the data must be on the lock's server, in a cluster in its slot, and the commands run while the lease
  # holds. `mark` names a key beside the data, which may then be in any Redis, with the lock on any backend. The
  # commands then run unless a greater fencing token has used that key.
  #
  # Raises {InvalidArgumentError} for a pipeline, a transaction, and a client that adds a prefix to keys or uses
  # replicas.
  def self.fenced(redis, lease = nil, name: nil, fence: nil, mark: nil)
    refuse_block("fenced", "call run on the object that it returns") if block_given?
    Fenced.new(redis, lease, name, fence, mark)
  end

  # Redis commands that only the holder of a lock can run. {Fencelock.fenced} creates it. Threads can share it if they
  # can share its Redis client.
  #
  # @example
  #   client.lock("invoice-17").synchronize do |lease|
  #     data = Fencelock.fenced(redis, lease)
  #     total, = data.run(["GET", "{invoice-17}:total"])
  #     data.run(["SET", "{invoice-17}:total", total.to_i + 5], ["RPUSH", "{invoice-17}:log", "fee"])
  #   end
  class Fenced
    SOURCE = Native.fencelock_fenced_source.freeze
    SHA1 = Native.fencelock_fenced_sha1.freeze
    private_constant :SOURCE, :SHA1

    # @api private
    def initialize(redis, lease, name, fence, mark)
      lease = to_lease_set(lease) if lease.is_a?(Array)
      case [lease, name, fence]
      in [Lease | LeaseSet, nil, nil] then @fence = 0
      in [nil, String | Symbol | Integer, Integer] then @fence = Fencelock.fence(fence)
      else raise Fencelock.invalid("fenced commands need one holder; give either a lease, or name: and fence:")
      end
      @lease = lease
      @name = lease ? lease.name : Fencelock.lock_name(name)
      @mark = mark.nil? ? nil : Packing.word(mark).b
      @redis = redis
      @sender = Senders.for(redis)
    end

    # Runs the commands atomically, and returns their replies. Each command is an array of words: strings, symbols,
    # integers or floats. Replies are as in RESP2, so HGETALL gives a flat array.
    #
    # Raises {LockLostError} if the lease was lost or Redis has refused its token, and no command has run. Raises
    # {BackendError} if a command has failed: the others have run, and {BackendError#replies} has all replies. Raises
    # {InvalidArgumentError} for a command that a script can't run, and {UnsupportedError} if the lock needs a `mark`.
    #
    # Errors of the Redis client pass through. After one of those, or after Timeout or Thread#raise, the commands may
    # have run. They are not sent again, except by a cluster client, which does that after a broken connection.
    def run(*commands)
      packed = Packing.pack(commands)
      key_count, words = Packing.unpack do |call, capacity, size, error|
        Native.fencelock_fenced_call_packed(
          *holder(@lease&.live_handle), @fence, @mark, @mark ? @mark.bytesize : 0, packed, packed.bytesize,
          call, capacity, size, error
        )
      end
      replies = send_script(key_count, words)
      Senders.refuse_transaction unless replies.is_a?(Array)
      status = replies.shift
      check(status, replies) unless status.positive?
      replies
    end

    def inspect = Passwords.hide("#<Fencelock::Fenced #{@name.inspect} fence=#{@lease&.fence || @fence}>")

    private

    def to_lease_set(leases)
      return leases.lease_set if leases.is_a?(Leases)

      leases.any? && leases.all?(Lease) ? LeaseSet.new(leases) : leases
    end

    # Returns the C arguments that name the holder: a lease's handle, or else the lock's name.
    def holder(handle) = handle ? [handle, nil, 0] : [0, @name, @name.bytesize]

    def send_script(key_count, words)
      @sender.call(@redis, ["EVALSHA", SHA1, key_count, *words])
    rescue StandardError => e
      raise unless e.message.start_with?("NOSCRIPT")

      @sender.call(@redis, ["EVAL", SOURCE, key_count, *words])
    end

    def check(status, replies)
      # A negative status is the number of the command that failed. Otherwise the script has refused to run, and for
      # several leases, the first reply tells which lock is lost.
      failure = replies[[-status - 1, 0].max].to_s
      # Another thread may have released the lease meanwhile.
      Native.checked(:fencelock_fenced_check, *holder(@lease&.handle&.nonzero?), status, failure, failure.bytesize)
    rescue BackendError => e
      raise e.with_replies(replies)
    end
  end
end
