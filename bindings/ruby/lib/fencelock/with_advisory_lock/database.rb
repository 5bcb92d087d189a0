# frozen_string_literal: true

module Fencelock
  module AdvisoryLocks
    # Builds a client from an entry in database.yml.
    # @api private
    module Database
      # The settings that decide where and how libpq connects. The engine rejects those that it doesn't support.
      PASSED = %i[
        host hostaddr port dbname user password passfile service options channel_binding
        sslmode sslrootcert sslcert sslkey sslpassword sslcrl ssl_min_protocol_version
      ].freeze

      # The clients by the identity of a configuration's frozen hash, as building the URL for each lock is slow.
      @clients = ObjectSpace::WeakMap.new

      # Returns the shared client for this model; nil if its database is not PostgreSQL.
      def self.client(model)
        config = writable_config(model)
        return unless config.adapter.to_s.include?("postg")

        @clients[config.configuration_hash] ||= shared_client(config.configuration_hash)
      end

      # Returns the model's configuration, or that of its writing role while the model reads from a replica. A replica
      # can't store a lock, and the lock has to exclude the writers too.
      def self.writable_config(model)
        # Rails 7 has moved the names of the roles.
        roles = ::ActiveRecord.respond_to?(:writing_role) ? ::ActiveRecord : ::ActiveRecord::Base
        is_reading = model.current_role == roles.reading_role || model.connection_db_config.replica?
        return model.connection_db_config unless is_reading

        ::ActiveRecord::Base.connected_to(role: roles.writing_role) { model.connection_db_config }
      rescue ::ActiveRecord::ConnectionNotEstablished
        # The model has no writing role.
        model.connection_db_config
      end

      def self.shared_client(given)
        settings = given.merge({dbname: given[:database], user: given[:username]}.compact).slice(*PASSED)
        query = settings.filter_map { |name, value| "#{name}=#{Fencelock.escape(value)}" unless value.to_s.empty? }
        SharedClients.for("postgres:///?#{query.join("&")}")
      end
      private_class_method :writable_config, :shared_client
    end
    private_constant :Database
  end
end
