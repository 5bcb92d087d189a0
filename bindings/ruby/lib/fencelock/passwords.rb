# frozen_string_literal: true

module Fencelock
  # Keeps a password out of errors, logs and `inspect`. A program may give its URL as a name or as an option's value.
  # @api private
  module Passwords
    # Matches a login in a URL, also a mistyped one, and the password of a connection string.
    PASSWORD = %r{[:/]/[^:]*:.*@|(password|pwd)\s*=}im
    QUOTED = /"(?:[^"\\]|\\.)*"/m
    # Matches a password outside of quotes, as in a holder's label. The literal word "password" in an error's example
    # URL is not matched.
    BARE = %r{[:/]/[^\s:/]*:\K(?!password@)\S+(?=@)|(?:password|pwd)=\K\S+}i

    # Returns the value, or a placeholder for a text with a password.
    def self.without(value) = value.is_a?(String) && PASSWORD.match?(value.b) ? "<URL>" : value

    # Returns the message without passwords. A quoted text that has one becomes "<URL>", and any other password `***`.
    def self.hide(message)
      return message unless message.is_a?(String) && PASSWORD.match?(message.b)

      text = message.b.gsub(QUOTED) { |quoted| "\"#{without(quoted[1...-1])}\"" }
      text.gsub(BARE, "***").force_encoding(message.encoding)
    end
  end
  private_constant :Passwords
end
