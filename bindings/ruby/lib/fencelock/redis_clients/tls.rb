# frozen_string_literal: true

module Fencelock
  module RedisClients
    # Converts the `ssl_params` of another library's client to fencelock's options.
    # @api private
    module Tls
      # These parameters affect which servers are trusted, but can't be converted to PEM.
      OPAQUE = %i[ca_path cert_store verify_callback].freeze
      # OpenSSL's names and number for TLS 1.3.
      TLS13_NAMES = %w[TLS1_3 TLSv1_3 772].freeze

      class << self
        # Returns the TLS options for `params`. It skips the settings that the `given` options override.
        def options(params, given)
          params = params.transform_keys(&:to_sym).compact
          options = given[:danger_accept_invalid_certs] ? {} : trust(params, given)
          options.update(identity(params, given)) if (given.keys & %i[tls_cert tls_cert_file]).empty?
          options[:tls_min_version] = "1.3" if TLS13_NAMES.include?(params[:min_version].to_s)
          options
        rescue SystemCallError => e
          RedisClients.refuse("names a file for TLS that can't be read: #{e.message}", "correct its ssl_params")
        end

        # Whether the certificate has to be for the server's name. A name that is given to fencelock is always checked.
        def checks_name?(params, given)
          params.transform_keys(&:to_sym)[:verify_hostname] != false || !given[:tls_server_name].nil?
        end

        private

        def trust(params, given)
          if params[:verify_mode]&.zero?
            RedisClients.refuse("doesn't check the server's certificate",
                                "check it there, or give danger_accept_invalid_certs: true")
          end
          return {} if given.key?(:tls_ca)

          opaque = OPAQUE.find { |name| params.key?(name) }
          RedisClients.refuse("has a #{opaque}, which can't be read", "give the CAs in PEM as tls_ca") if opaque
          params[:ca_file] ? {tls_ca: File.read(params[:ca_file])} : {}
        end

        def identity(params, given)
          chain = [params[:cert], *params[:extra_chain_cert]].compact
          # The engine reads files again for each connection, so a certificate can rotate.
          if chain.one? && file?(chain.first) && file?(params[:key]) && !given.key?(:tls_key)
            return {tls_cert_file: File.expand_path(chain.first), tls_key_file: File.expand_path(params[:key])}
          end

          {tls_cert: (chain.map { pem(_1) }.join("\n") if chain.any?), tls_key: params[:key]&.then { pem(_1) }}.compact
        end

        def file?(value)
          (value.is_a?(String) || value.respond_to?(:to_path)) && !value.to_s.include?("\0") && File.file?(value)
        end

        # Returns PEM text for an OpenSSL object, PEM text or a path.
        def pem(value)
          return value.private_to_pem if value.respond_to?(:private_to_pem)
          return value.to_pem if value.respond_to?(:to_pem)
          return value if value.to_s.include?("-----BEGIN")
          return File.read(value) if file?(value)

          # The message leaves the value out, as it may be a key.
          RedisClients.refuse("has a cert or key that is neither PEM nor a file", "give tls_cert and tls_key in PEM")
        end
      end
    end
  end
end
