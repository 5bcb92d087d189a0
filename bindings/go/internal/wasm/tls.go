package wasm

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"strings"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
)

// tlsSettings holds the TLS settings of a connection, decoded from the module's record.
type tlsSettings struct {
	ServerName string `json:"server_name"`
	MinVersion string `json:"min_version"`
	MaxVersion string `json:"max_version"`
	CA         string `json:"ca"`
	Cert       string `json:"cert"`
	Key        string `json:"key"`
	ALPN       string `json:"alpn"`
	// Verify is "full", "chain" (ignore the server's name) or "none".
	Verify string `json:"verify"`
	// AcceptInvalid is true if the user has disabled verification explicitly, rather than just naming no CA.
	AcceptInvalid bool `json:"accept_invalid"`
	NoSNI         bool `json:"no_sni"`
}

// The values by which Xtls_started learns whether the client sent a certificate in the handshake.
const (
	certificateUnknown = iota - 1
	certificateNotSent
	certificateSent
)

// tlsStream is a connection after its handshake.
type tlsStream struct {
	*tls.Conn
	sentCertificate int32
}

// The values by which Xbroken learns why a connection ended or could not be opened.
const (
	causeNetwork = iota
	causeEnded
	causeUntrusted
	causeNameMismatch
	causeExpired
	causeBadCertificate
	causeNoCommonVersion
	causeClientCertificate
	causeNoTLS
	causeOther
)

// handshakeError marks an error that occurred during the TLS handshake rather than while dialing.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// handshake performs the TLS handshake, and closes the socket if that fails.
func handshake(ctx context.Context, socket *socket, settings *tlsSettings, userConfig *tls.Config) (*tlsStream, error) {
	stream := &tlsStream{}
	config, err := buildTLSConfig(settings, userConfig, &stream.sentCertificate)
	if err == nil {
		stream.Conn = tls.Client(socket, config)
		socket.isHandshaking = true
		err = stream.HandshakeContext(ctx)
		socket.isHandshaking = false
	}
	if err != nil {
		_ = socket.Close()
		return nil, handshakeError{err}
	}
	return stream, nil
}

// checkTLS refuses a client certificate or key that no handshake could use. settings is nil for a client without TLS.
func checkTLS(settings *tlsSettings) error {
	if settings == nil || settings.Cert == "" {
		return nil
	}
	if _, err := tls.X509KeyPair([]byte(settings.Cert), []byte(settings.Key)); err != nil {
		message := "tls_cert and tls_key can't be used: " + err.Error() + "; give a certificate and the key that belongs to it"
		return &engine.Failure{Code: engine.InvalidArgument, Message: message}
	}
	return nil
}

// buildTLSConfig applies the module's settings to a copy of the program's configuration, which may be nil. The handshake
// updates sentCertificate.
func buildTLSConfig(settings *tlsSettings, userConfig *tls.Config, sentCertificate *int32) (*tls.Config, error) {
	config := &tls.Config{}
	if userConfig != nil {
		config = userConfig.Clone()
		*sentCertificate = certificateUnknown
	}
	config.MinVersion = tls.VersionTLS12
	if settings.MinVersion == "1.3" {
		config.MinVersion = tls.VersionTLS13
	}
	if settings.MaxVersion == "1.2" {
		config.MaxVersion = tls.VersionTLS12
	}
	if settings.ALPN != "" {
		config.NextProtos = []string{settings.ALPN}
	}
	if settings.CA != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(settings.CA)) {
			return nil, errors.New("tls_ca has no certificate in PEM")
		}
	}
	if settings.Cert != "" {
		own, err := tls.X509KeyPair([]byte(settings.Cert), []byte(settings.Key))
		if err != nil {
			return nil, err
		}
		*sentCertificate = certificateNotSent
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			*sentCertificate = certificateSent
			return &own, nil
		}
	}
	verify := settings.Verify
	if verify == "none" && userConfig != nil && !settings.AcceptInvalid {
		// The module doesn't know of the CAs in the program's configuration.
		verify = "full"
	}
	config.ServerName = settings.ServerName
	if settings.NoSNI {
		config.ServerName = ""
	}
	// Go's built-in verification always checks the name that it sends as SNI, so other modes need addVerification.
	config.InsecureSkipVerify = verify != "full" || settings.NoSNI
	if verify == "chain" {
		addVerification(config, "")
	} else if verify == "full" && settings.NoSNI {
		addVerification(config, settings.ServerName)
	}
	return config, nil
}

// addVerification makes config verify the server's certificate chain, and also the server's name unless name is empty.
func addVerification(config *tls.Config, name string) {
	next := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) (err error) {
		options := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool(), DNSName: name}
		for _, certificate := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(certificate)
		}
		if state.VerifiedChains, err = state.PeerCertificates[0].Verify(options); err != nil || next == nil {
			return err
		}
		return next(state)
	}
}

// clientCertificateAlerts are the TLS alerts of a server that rejects the client's certificate, or requires one.
var clientCertificateAlerts = []string{
	"certificate required", "handshake failure", "bad certificate", "unsupported certificate", "revoked certificate",
	"expired certificate", "unknown certificate", "access denied",
}

func causeOf(to *endpoint, err error) int32 {
	if _, ok := errors.AsType[handshakeError](err); to.TLS == nil || !ok {
		return causeNetwork
	}
	var (
		untrusted x509.UnknownAuthorityError
		otherName x509.HostnameError
		invalid   x509.CertificateInvalidError
		noTLS     tls.RecordHeaderError
		network   *net.OpError
		system    *os.SyscallError
	)
	message := err.Error()
	switch {
	case errors.As(err, &untrusted):
		return causeUntrusted
	case errors.As(err, &otherName):
		return causeNameMismatch
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return causeExpired
	case errors.As(err, &invalid):
		return causeBadCertificate
	case errors.As(err, &noTLS):
		return causeNoTLS
	case strings.Contains(message, "protocol version not supported"), strings.Contains(message, "unsupported versions"):
		return causeNoCommonVersion
	case isClientCertificateAlert(message):
		return causeClientCertificate
	case errors.Is(err, io.EOF), errors.As(err, &network), errors.As(err, &system):
		return causeEnded
	}
	return causeOther
}

func isClientCertificateAlert(message string) bool {
	for _, alert := range clientCertificateAlerts {
		if strings.Contains(message, "remote error: tls: "+alert) {
			return true
		}
	}
	return false
}

// causeAfterHandshake returns why an open connection ended. With TLS 1.3, a server rejects the client's certificate only
// after the client's handshake has completed.
func causeAfterHandshake(to *endpoint, err error) int32 {
	if to.TLS != nil && isClientCertificateAlert(err.Error()) {
		return causeClientCertificate
	}
	return causeNetwork
}

// errorText returns an error's message without the addresses, which the module adds itself.
func errorText(err error) string {
	if errors.Is(err, io.EOF) {
		return "the server closed the connection"
	}
	if network, ok := errors.AsType[*net.OpError](err); ok && network.Err != nil {
		return network.Err.Error()
	}
	return err.Error()
}
