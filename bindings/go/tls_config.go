package fencelock

import (
	"crypto/tls"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// TLSConfig opens connections with a copy of this configuration, including its CAs, certificates and callbacks. It needs
// a URL with TLS, such as rediss://. The other TLS options override it, and nil means no configuration.
//
// InsecureSkipVerify is refused without [DangerAcceptInvalidCerts]. The C library can't use a tls.Config, so the client
// runs without it ([Client.Module]).
func TLSConfig(config *tls.Config) ClientOption {
	config = config.Clone()
	return ClientOption{func(o *engine.ClientOptions) { o.TLSConfig = config }}
}

// applyTLSConfig validates a tls.Config, and copies the settings that the engine needs into the other options.
func applyTLSConfig(options *engine.ClientOptions) error {
	config := options.TLSConfig
	if config == nil {
		return nil
	}
	if config.InsecureSkipVerify && !options.AcceptInvalidCerts {
		return invalidArgument("the tls.Config has InsecureSkipVerify; give the server's CA in RootCAs, " +
			"or pass the option DangerAcceptInvalidCerts")
	}
	if options.TLSServerName == nil && config.ServerName != "" {
		options.TLSServerName = &config.ServerName
	}
	// The version is always set, so that the engine refuses a URL without TLS.
	if options.TLSMinVersion == nil {
		version := "1.2"
		if config.MinVersion >= tls.VersionTLS13 {
			version = "1.3"
		}
		options.TLSMinVersion = &version
	}
	return nil
}
