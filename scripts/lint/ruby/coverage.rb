# frozen_string_literal: true

# Fails unless the gem's signatures declare exactly its public methods: those that are neither private nor marked
# `@api private`. It reads the sources, so Rails and Sidekiq need not be installed.

require "rbs"

GEM = File.expand_path("../../../bindings/ruby", __dir__)
# uniffi's code, and our patch of it.
GENERATED = %w[fencelock_calls.rb futures.rb].freeze
MEMBERS = RBS::AST::Members

def internal?(node) = node.comment&.string&.include?("@api private")

def names(member)
  case member
  when MEMBERS::MethodDefinition, MEMBERS::AttrReader then [member.name.to_s]
  when MEMBERS::AttrWriter then ["#{member.name}="]
  when MEMBERS::AttrAccessor then [member.name.to_s, "#{member.name}="]
  else []
  end
end

# Returns names such as "Fencelock::Lock#acquire" for the public methods below these nodes.
def public_methods_of(nodes, owner = nil)
  visible = true
  nodes.flat_map do |node|
    case node
    when MEMBERS::Private, MEMBERS::Public
      visible = node.is_a?(MEMBERS::Public)
      []
    when RBS::AST::Declarations::Class, RBS::AST::Declarations::Module
      internal?(node) ? [] : public_methods_of(node.members, [owner, node.name].compact.join("::"))
    else
      names(node).filter_map do |name|
        "#{owner}#{node.kind == :instance ? "#" : "."}#{name}" if visible && !internal?(node) && name != "initialize"
      end
    end
  end
end

sources = Dir["#{GEM}/lib/**/*.rb"].reject { |file| GENERATED.include?(File.basename(file)) }
defined = sources.flat_map do |file|
  public_methods_of(RBS::Prototype::RB.new.tap { |parser| parser.parse(File.read(file)) }.decls)
end
declared = Dir["#{GEM}/sig/**/*.rbs"].flat_map do |file|
  # RBS 3 returns the declarations as the last of three values.
  parsed = RBS::Parser.parse_signature(File.read(file))
  public_methods_of(parsed.last.is_a?(Array) ? parsed.last : parsed)
end
# `Struct.new` defines methods that the sources don't show.
structs = sources.flat_map { |file| File.read(file).scan(/(\w+) = Struct\.new/) }.flatten
faults = (defined - declared).map { |name| "#{name} has no signature in bindings/ruby/sig" }
faults += (declared - defined).grep_v(/::(#{structs.join("|")})#/).map { |name| "#{name} has only a signature" }
abort faults.join("\n") if faults.any?
