# frozen_string_literal: true

module Fencelock
  # The lock of a job that is being pushed to the queue. It expires soon unless it is confirmed, so a failed push or a
  # crash leaves no lasting lock without a job.
  #
  # Each request identifies the lease by its owner token, so it does nothing once a worker has taken the lock over.
  # @api private
  class JobReservation
    # How many seconds an unconfirmed lock lasts, which is the time allowed for pushing one job.
    PUSH_TTL = 10
    # The longest TTL of a lease in seconds. Only Redis keeps a lock for longer.
    MAX_TTL = 86_400
    # An owner token in the protocol's format that no lease has.
    UNUSED_TOKEN = "fl1-#{"A" * 22}".freeze

    # `seconds` is the lock's TTL once the job is in the queue.
    def initialize(client, lease, seconds)
      @client = client
      @name = lease.name
      @token = lease.abandon_to_token
      @seconds = seconds
    end

    # Extends the lock to its full TTL. Returns whether the request succeeded.
    def confirm = logging_failure { @seconds > MAX_TTL ? keep_longer : act(:at_least, @seconds) }

    # Raises before the job is queued if the server can't keep the TTL. The request changes no lock, so this one
    # stays short until it is confirmed.
    def check_ttl
      @client.token_action(@name, UNUSED_TOKEN, :set, @seconds)
    rescue Error => e
      withdraw
      raise unless e.is_a?(UnsupportedError)

      raise Fencelock.invalid("the unique job #{@name} has a lock_ttl or a delay above 24 h, which only Redis can " \
                              "keep; give less, or schedule a plain job that enqueues it")
    end

    # Releases the lock. Returns whether the request succeeded.
    def withdraw
      @withdrawn = true
      logging_failure { act(:release) }
    end

    def withdrawn? = @withdrawn

    # Confirms the reservation if the block, which stores the job, returns a true value. Withdraws it otherwise.
    def settle
      stored = yield
    ensure
      stored ? confirm : withdraw
    end

    def inspect = Passwords.hide("#<Fencelock::JobReservation #{@name.inspect}>")

    private

    def act(...) = @client.token_action(@name, @token, ...)

    def keep_longer
      act(:set, @seconds)
    rescue UnsupportedError
      Fencelock.logger.warn("the lock #{@name} ends after 24 h, not #{@seconds.round} s; only Redis keeps it longer")
      act(:at_least, MAX_TTL)
    end

    def logging_failure
      yield
      true
    rescue Error => e
      # Raising would hide the outcome of the push from the caller.
      Fencelock.logger.warn("the lock of a new job ends soon: #{e.message}")
      false
    end
  end
  private_constant :JobReservation
end
