# frozen_string_literal: true

require "erb"

module Fencelock
  module AdvisoryLocks
    # Builds a URL from an entry in database.yml.
    # @api private
    module Database
      # The settings that decide where and how libpq connects. The engine rejects those that it doesn't support.
      PASSED = %i[
        host hostaddr port dbname user password passfile service options channel_binding
        sslmode sslrootcert sslcert sslkey sslpassword sslcrl ssl_min_protocol_version
      ].freeze

      # The URLs by the identity of a configuration's frozen hash, as building the URL for each lock is slow.
      @urls = ObjectSpace::WeakMap.new

      # Returns the URL of this model's database; nil if that is not PostgreSQL.
      def self.url(model)
        config = writable_config(model)
        return unless config.adapter.to_s.include?("postg")

        @urls[config.configuration_hash] ||= build_url(config.configuration_hash)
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

      def self.build_url(given)
        settings = given.merge({dbname: given[:database], user: given[:username]}.compact).slice(*PASSED)
        query = settings.filter_map { |name, value| "#{name}=#{ERB::Util.url_encode(value)}" unless value.to_s.empty? }
        "postgres:///?#{query.join("&")}".freeze
      end
      private_class_method :writable_config, :build_url
    end
    private_constant :Database
  end
end
