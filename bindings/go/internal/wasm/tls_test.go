package wasm

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	"github.com/fencelock/fencelock/bindings/go/internal/engine"
	"github.com/fencelock/fencelock/bindings/go/internal/testredis"
)

// PostgreSQL's sslmode=require checks no certificate, but a program that gives CAs of its own expects them to count.
func TestTheProgramsConfigurationIsVerifiedUnlessThatIsTurnedOff(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	trusting := &tls.Config{RootCAs: x509.NewCertPool()}
	distrusting := &tls.Config{RootCAs: x509.NewCertPool()}
	trusting.RootCAs.AddCert(server.Certificate())
	for name, test := range map[string]struct {
		userConfig             *tls.Config
		acceptInvalid, connect bool
	}{
		"no configuration": {nil, false, true},
		"the server's CA":  {trusting, false, true},
		"another CA":       {distrusting, false, false},
		"turned off":       {distrusting, true, true},
	} {
		settings := &tlsSettings{ServerName: "example.com", Verify: "none", AcceptInvalid: test.acceptInvalid}
		config, err := buildTLSConfig(settings, test.userConfig, new(int32))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := tls.Dial("tcp", server.Listener.Addr().String(), config)
		if err == nil {
			conn.Close()
		}
		if (err == nil) != test.connect {
			t.Errorf("%s: the handshake gave %v", name, err)
		}
	}
}

func TestAKeyThatIsNotThatOfItsCertificateIsRefused(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	write := func(label string, der []byte) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		testredis.Must(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}), 0o600))
		return url.PathEscape(path)
	}
	create := func(key any) error {
		der, err := x509.MarshalPKCS8PrivateKey(key)
		testredis.Must(t, err)
		files := "?tls_cert=" + write("CERTIFICATE", server.Certificate().Raw) + "&tls_key=" + write("PRIVATE KEY", der)
		s, err := newSession(&engine.ClientOptions{URL: "rediss://" + server.Listener.Addr().String() + files})
		if err == nil {
			s.stop()
		}
		return err
	}
	testredis.Must(t, create(server.TLS.Certificates[0].PrivateKey))
	err := create(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	if failure := (*engine.Failure)(nil); !errors.As(err, &failure) || failure.Code != engine.InvalidArgument {
		t.Errorf("another key gave %v", err)
	}
}
