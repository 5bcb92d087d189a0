# frozen_string_literal: true

# Loaded before a test of the gem: RBS then checks each call of a public method against its signature.

GEM_FOLDER = File.expand_path("../../../bindings/ruby", __dir__)
ENV["RBS_TEST_TARGET"] = "Fencelock::*"
ENV["RBS_TEST_OPT"] = "-I '#{GEM_FOLDER}/sig'"
ENV["RBS_TEST_LOGLEVEL"] = "error"
require "rbs/test/setup"
require "#{GEM_FOLDER}/lib/fencelock"

# RBS sets up its checks at the end of a class's body, which `Struct.new` lacks.
# rubocop:disable Lint/EmptyClass
module Fencelock
  class Holder; end
  class Inspection; end
  class Instrument; end
  class Series; end
end
# rubocop:enable Lint/EmptyClass
