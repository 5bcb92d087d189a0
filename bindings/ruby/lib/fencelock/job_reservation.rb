# frozen_string_literal: true

module Fencelock
  # The lock of a job on its way into the queue. It ends soon unless it is confirmed, so a push that fails, or a process
  # that dies, leaves no lasting lock without a job.
  #
  # Both requests name the lease by its owner token. So they do nothing once a worker has taken the lock over.
  # @api private
  class JobReservation
    # How many seconds the push of one job may take.
    PUSH = 10

    # `seconds` is the lock's time once the job is in the queue.
    def initialize(client, lease, seconds)
      @client = client
      @name = lease.name
      @token = lease.abandon_to_token
      @millis = Fencelock.millis(:seconds, seconds)
    end

    # Gives the lock its full time. Returns whether the server has answered.
    def confirm = ask(:fencelock_renew_by_token, @millis)

    # Frees the lock. Returns whether the server has answered.
    def withdraw = ask(:fencelock_release_by_token)

    def inspect = "#<Fencelock::JobReservation #{@name.inspect}>"

    private

    def ask(function, *arguments)
      results = Native.results
      status = Native.public_send(function, @client.handle, @name, @name.bytesize, @token, *arguments,
                                  results.done, results.error)
      return true if status.zero?

      # An error would hide the outcome of the push from the caller.
      Fencelock.logger.warn("the lock of a new job ends soon: #{Fencelock.taken(results.error).message}")
      false
    end
  end
  private_constant :JobReservation
end
