package wasm

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
)

// tlsSettings is how a connection speaks TLS, as the module says.
type tlsSettings struct {
	ServerName    string `json:"server_name"`
	MinVersion    string `json:"min_version"`
	CA            string `json:"ca"`
	Cert          string `json:"cert"`
	Key           string `json:"key"`
	AcceptInvalid bool   `json:"accept_invalid"`
}

// Why a connection ended, or was never there, as the module knows it.
const (
	causeNetwork = iota
	causeEnded
	causeUntrusted
	causeOtherName
	causeOutOfDate
	causeBadCertificate
	causeNoCommonVersion
	causeClientCertificate
	causeNoTLS
	causeOther
)

// handshakeError is an error of TLS and not of the network.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// secured speaks TLS on a socket. The module's settings win over the program's configuration, which may be nil.
func secured(ctx context.Context, socket net.Conn, settings *tlsSettings, given *tls.Config) (net.Conn, error) {
	config := &tls.Config{}
	if given != nil {
		config = given.Clone()
	}
	config.ServerName, config.InsecureSkipVerify = settings.ServerName, settings.AcceptInvalid
	config.MinVersion = tls.VersionTLS12
	if settings.MinVersion == "1.3" {
		config.MinVersion = tls.VersionTLS13
	}
	if settings.CA != "" {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(settings.CA)) {
			return nil, handshakeError{errors.New("tls_ca has no certificate in PEM")}
		}
	}
	if settings.Cert != "" {
		own, err := tls.X509KeyPair([]byte(settings.Cert), []byte(settings.Key))
		if err != nil {
			return nil, handshakeError{err}
		}
		config.Certificates, config.GetClientCertificate = []tls.Certificate{own}, nil
	}
	private := tls.Client(socket, config)
	if err := private.HandshakeContext(ctx); err != nil {
		return nil, handshakeError{err}
	}
	return private, nil
}

// refusals are what a server says in TLS that wants another certificate of ours, or any.
var refusals = []string{
	"certificate required", "handshake failure", "bad certificate", "unsupported certificate", "revoked certificate",
	"expired certificate", "unknown certificate", "access denied",
}

func causeOf(to *place, err error) int32 {
	var failed handshakeError
	if to.TLS == nil || !errors.As(err, &failed) {
		return causeNetwork
	}
	var (
		untrusted x509.UnknownAuthorityError
		otherName x509.HostnameError
		invalid   x509.CertificateInvalidError
		noTLS     tls.RecordHeaderError
		network   *net.OpError
	)
	said := err.Error()
	switch {
	case errors.As(err, &untrusted):
		return causeUntrusted
	case errors.As(err, &otherName):
		return causeOtherName
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return causeOutOfDate
	case errors.As(err, &invalid):
		return causeBadCertificate
	case errors.As(err, &noTLS):
		return causeNoTLS
	case strings.Contains(said, "protocol version not supported"), strings.Contains(said, "unsupported versions"):
		return causeNoCommonVersion
	case isRefusal(said):
		return causeClientCertificate
	case errors.Is(err, io.EOF), errors.As(err, &network):
		return causeEnded
	}
	return causeOther
}

func isRefusal(said string) bool {
	for _, refusal := range refusals {
		if strings.Contains(said, "remote error: tls: "+refusal) {
			return true
		}
	}
	return false
}

// afterHandshake is why an open connection ended: with TLS 1.3 a server looks at our certificate only then.
func afterHandshake(to *place, err error) int32 {
	if to.TLS != nil && isRefusal(err.Error()) {
		return causeClientCertificate
	}
	return causeNetwork
}

// reason is what an error says, without the addresses that the module knows itself.
func reason(err error) string {
	if errors.Is(err, io.EOF) {
		return "the server closed the connection"
	}
	var network *net.OpError
	if errors.As(err, &network) && network.Err != nil {
		return network.Err.Error()
	}
	return err.Error()
}
