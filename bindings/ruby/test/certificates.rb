# frozen_string_literal: true

require "openssl"

# A CA, and one certificate from it for both the server and the client.
class Certificates
  attr_reader :ca_file, :cert_file, :key_file

  def initialize(folder)
    ca_key, key = Array.new(2) { OpenSSL::PKey::EC.generate("prime256v1") }
    ca = issue("ca", ca_key, ca_key, "basicConstraints", "CA:TRUE")
    cert = issue("server", key, ca_key, "subjectAltName", "IP:127.0.0.1")
    @ca_file, @cert_file, @key_file = {ca:, cert:, key:}.map do |name, value|
      "#{folder}/#{name}.pem".tap { |file| File.write(file, value.to_pem) }
    end
  end

  private

  def issue(name, key, ca_key, *extension)
    cert = OpenSSL::X509::Certificate.new
    cert.version = 2
    cert.serial = name.size
    cert.subject, cert.issuer = [name, "ca"].map { OpenSSL::X509::Name.parse("/CN=#{_1}") }
    cert.public_key = key
    cert.not_before = Time.now - 3600
    cert.not_after = Time.now + 3600
    cert.add_extension(OpenSSL::X509::ExtensionFactory.new.create_extension(*extension))
    cert.sign(ca_key, "SHA256")
  end
end
