package checks

import (
	"crypto/tls"
	"os"
)

// User and Password are the credentials for a secure cluster.
var User, Password = os.Getenv("SASL_USER"), os.Getenv("SASL_PASSWORD")

// TLS is nil unless the cluster is secure. Go finds its CA through SSL_CERT_FILE.
func TLS() *tls.Config {
	if os.Getenv("SECURE_PORT") == "" {
		return nil
	}
	return &tls.Config{ServerName: "localhost"}
}
