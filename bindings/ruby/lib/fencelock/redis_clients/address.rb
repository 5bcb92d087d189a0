# frozen_string_literal: true

require "erb"

module Fencelock
  module RedisClients
    # The server address and the login that were read from another library's client.
    # @api private
    class Address
      # The most hosts that a URL may have. The engine discovers the other nodes through these.
      MAX_HOSTS = 100

      # The `ssl_params`; false or nil without TLS.
      attr_reader :tls
      # The namespaces, in the order in which they prefix a key.
      attr_reader :namespaces
      # The {Login} if the user or the password is a callable; nil if the URL has them.
      attr_reader :credentials

      # `login` is a user and a password.
      def initialize(login, database, tls)
        @credentials = Login.new(*login).then { |parts| parts if parts.computed? }
        @user, @password = parse_login(login) unless @credentials
        @tls = tls
        @parameters = {db: database.to_i}
        @namespaces = []
      end

      # Sets the path of a Unix socket, or else the pairs of host and port.
      def at(path, hosts)
        @path = path
        @hosts = hosts
        self
      end

      # Marks the hosts as Sentinels of the primary with this name, with these logins.
      def behind_sentinels(name, role, logins)
        RedisClients.refuse("uses only replicas", "give a client with role: :master") if role && role.to_s != "master"
        if logins.any? { |login| Login.new(*login).computed? }
          RedisClients.refuse("computes the login of its Sentinels", "give them a fixed password")
        end
        logins = logins.filter_map { |login| parse_login(login) }.uniq
        RedisClients.refuse("has different passwords for its Sentinels") if logins.size > 1
        user, password = logins.first
        @parameters.update(master: name, sentinel_username: user, sentinel_password: password)
        self
      end

      def url(checks_name:)
        login = "#{ERB::Util.url_encode(@user)}:#{ERB::Util.url_encode(@password)}@" if @password
        query = query(checks_name)
        return "#{@tls ? "rediss" : "redis"}://#{login}#{hosts}?#{query}" unless @path

        RedisClients.refuse("has TLS on a Unix socket") if @tls
        path = File.expand_path(@path).split("/").map { ERB::Util.url_encode(_1) }.join("/")
        "unix://#{login}#{path}?#{query}"
      end

      # Hides the instance variables, as the default `inspect` would show the password.
      def inspect = "#<Fencelock::RedisClients::Address>"

      private

      def query(checks_name)
        pairs = @parameters.compact.map { |name, value| "#{name}=#{ERB::Util.url_encode(value)}" }
        pairs << "tls_check_hostname=false" unless checks_name
        # redis-client logs in by HELLO, which a server without a password accepts.
        pairs << "_optional_password" if @password || @credentials || @parameters[:sentinel_password]
        pairs.join("&")
      end

      # Returns the user and the password; nil without a password, as the other library then doesn't log in.
      def parse_login(login)
        user, password = login.map(&:to_s)
        [(user unless ["", "default"].include?(user)), password] unless password.empty?
      end

      # Returns the URL's host list. It is sorted, so that equal clients have equal URLs.
      def hosts
        written = @hosts.map do |host, port|
          host = host.to_s.delete("[]")
          "#{host.include?(":") ? "[#{host}]" : host}:#{port}"
        end
        written.uniq.sort.first(MAX_HOSTS).join(",")
      end
    end
  end
end
