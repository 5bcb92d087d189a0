# frozen_string_literal: true

# Compares the gem's public API with the released one, and fails on a break. --renew records today's API as the
# released one. Ruby has no tool for this, so the script reflects on constants, ancestors and parameters.

require "json"
require_relative "../../../bindings/ruby/lib/fencelock"

RELEASED = File.join(__dir__, "../../../conformance/released/ruby/fencelock.json")
# Everything that these files define is internal.
INTERNAL_FILES = %w[native.rb fencelock_calls.rb futures.rb events.rb].freeze

def public_api?(method)
  file, line = method.source_location
  # Methods from outside the gem's files, such as a struct's accessors, count as public.
  return true unless file&.include?("/lib/fencelock")
  return false if INTERNAL_FILES.include?(File.basename(file))

  comment = File.readlines(file)[0...(line - 1)].reverse.take_while { |above| above.lstrip.start_with?("#") }
  comment.none? { |above| above.include?("@api private") }
end

def parameters(methods)
  methods.select { |method| public_api?(method) }.to_h { |method| [method.name.to_s, method.parameters] }
end

# Returns the public API of a module and of its nested modules.
def surface(mod, found = {})
  methods = mod.public_instance_methods(false).map { |name| mod.instance_method(name) }
  # Skip the class methods that Ruby defines in C for each struct.
  own = mod.singleton_methods(false).map { |name| mod.method(name) }.select(&:source_location)
  inner = mod.constants.to_h { |name| [name.to_s, mod.const_get(name)] }
  modules, values = inner.partition { |_, value| value.is_a?(Module) }
  found[mod.name] = {
    "ancestors" => mod.ancestors.map(&:to_s).grep(/\AFencelock|Error\z|\AStruct\z/),
    "values" => values.map(&:first), "methods" => parameters(methods), "singleton" => parameters(own)
  }
  # Skip constants that are only aliases of modules defined elsewhere.
  modules.each { |name, value| surface(value, found) if value.name == "#{mod.name}::#{name}" && public_module?(value) }
  found
end

def public_module?(mod)
  file, = Object.const_source_location(mod.name)
  !INTERNAL_FILES.include?(File.basename(file.to_s))
end

def of(parameters, *kinds) = parameters.select { |kind, _| kinds.include?(kind) }.map(&:last)

# Why calls that the old parameters allow may fail with the new ones; nil if none does.
def incompatibility(old, new)
  return "takes more arguments" if of(new, "req").size > of(old, "req").size
  return "takes fewer arguments" if of(new, "rest").empty? && of(old, "req", "opt").size > of(new, "req", "opt").size

  gone = of(old, "key", "keyreq") - of(new, "key", "keyreq")
  return "does not take #{gone.join(", ")}" if gone.any? && of(new, "keyrest").empty?

  wanted = of(new, "keyreq") - of(old, "keyreq")
  "wants #{wanted.join(", ")}" if wanted.any?
end

def breaks(old, new)
  old.flat_map do |name, was|
    is = new[name] or next ["#{name} is gone"]
    gone = (was["ancestors"] - is["ancestors"]).map { |ancestor| "#{name} is no #{ancestor} any more" }
    gone += (was["values"] - is["values"]).map { |value| "#{name}::#{value} is gone" }
    gone + {"methods" => "#", "singleton" => "."}.flat_map do |kind, sign|
      was[kind].filter_map do |method, parameters|
        why = is[kind].key?(method) ? incompatibility(parameters, is[kind][method]) : "is gone"
        "#{name}#{sign}#{method} #{why}" if why
      end
    end
  end
end

now = JSON.parse(JSON.generate(surface(Fencelock)))
if ARGV.include?("--renew")
  File.write(RELEASED, "#{JSON.pretty_generate(now)}\n")
  exit
end
found = breaks(JSON.parse(File.read(RELEASED)), now)
puts found
exit found.empty?
