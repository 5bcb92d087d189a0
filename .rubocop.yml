AllCops:
  TargetRubyVersion: 3.1
  NewCops: enable
  SuggestExtensions: false
  Exclude:
    # uniffi writes it.
    - bindings/ruby/lib/fencelock/fencelock_calls.rb
    - "**/node_modules/**/*"
    - "target/**/*"
    - ".venv/**/*"
Layout/LineLength:
  Max: 120
Layout/SpaceInsideHashLiteralBraces:
  EnforcedStyle: no_space
Metrics:
  Enabled: false
Style/StringLiterals:
  EnforcedStyle: double_quotes
Style/StringLiteralsInInterpolation:
  EnforcedStyle: double_quotes
Style/GlobalVars:
  Exclude: [conformance/drivers/*]
Style/MutableConstant:
  Exclude: [conformance/drivers/*]
# Examples are as short as what users write.
Style/FrozenStringLiteralComment:
  Exclude: [bindings/ruby/examples/**/*]
Style/Documentation:
  AllowedConstants: [Fencelock]
  Exclude: [bindings/ruby/examples/**/*, bindings/ruby/test/*, docs/examples/migrating/*/test/*]
Naming/PredicateName:
  Enabled: false
Gemspec/RequireMFA:
  Enabled: false
Gemspec/RequiredRubyVersion:
  # It takes everything from the gemspec in ruby/.
  Exclude: [bindings/fencelock.gemspec]
