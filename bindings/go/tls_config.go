package fencelock

import (
	"crypto/tls"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// TLSConfig makes connections to Redis by a copy of this configuration, with its CAs, certificates and callbacks. It
// needs a rediss:// URL. The other TLS options win over it, and nil stands for no configuration.
//
// InsecureSkipVerify is refused without [DangerAcceptInvalidCerts]. The C library can't use a tls.Config, so the client
// runs without it ([Client.Module]).
func TLSConfig(config *tls.Config) ClientOption {
	config = config.Clone()
	return ClientOption{func(o *engine.ClientOptions) { o.TLSConfig = config }}
}

// applyTLSConfig sets the options that the engine has to know of a tls.Config.
func applyTLSConfig(options *engine.ClientOptions) error {
	config := options.TLSConfig
	if config == nil {
		return nil
	}
	if config.InsecureSkipVerify && !options.AcceptInvalidCerts {
		return invalid("the tls.Config has InsecureSkipVerify; give the server's CA in RootCAs, " +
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
