# frozen_string_literal: true

module Fencelock
  # Describes where a client keeps its locks. It does not keep the URL, which may have a password.
  # @api private
  class Store
    # A number that is equal for clients with the same URL and prefix.
    attr_reader :id

    def initialize(url, options)
      url ||= ENV.fetch("FENCELOCK_URL", "")
      @id = [url, options[:prefix].to_s].hash
      @is_local = url.b.start_with?("memory:", "file:")
    end

    # Whether the locks are in memory or in a file, and not on a server.
    def local? = @is_local
  end
  private_constant :Store
end
