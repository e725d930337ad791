// This file finds and reads the context: the JSON file with the endpoints and credentials of a cluster (docs/use/contexts.md).

package palisade

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const localEndpoint = "127.0.0.1:7170"

var tokenPattern = regexp.MustCompile(`^[!-~]+$`)

// settings are the content of a context, and of the files that it names. tls is nil if the client uses plain HTTP.
// Invariant: token, the access token, is only set if tls is.
type settings struct {
	// path is the absolute path of the context, or empty if there is none.
	path      string
	endpoints []string
	tls       *tls.Config
	token     string
	// text is the content of the context, or nil if the settings also depend on other files.
	text []byte
}

// isUnchanged spares a new connection from parsing the context again, which costs about as much as its TLS handshake.
func (s *settings) isUnchanged() bool {
	if s.text == nil {
		return false
	}
	text, err := readText(s.path)
	return err == nil && bytes.Equal(text, s.text)
}

// findSettings looks for the cluster in the order of docs/use/contexts.md.
func findSettings(config Config) (*settings, error) {
	if private := os.Getenv("PALISADE_TEST_CLUSTER"); private != "" {
		// A test must not reach the cluster that the program names.
		config = Config{Context: private}
	}
	named, endpoints := config.Context, append([]string(nil), config.Endpoints...)
	if named == "" {
		named = os.Getenv("PALISADE_CONTEXT")
	}
	if named == "" && len(endpoints) == 0 {
		endpoints = listItems(os.Getenv("PALISADE_ENDPOINTS"))
	}
	if named == "" && len(endpoints) == 0 {
		named = selectedContext()
	}
	found := &settings{endpoints: []string{localEndpoint}}
	if named != "" {
		path, err := contextPath(named)
		if err == nil {
			found, err = readSettings(path)
		}
		if err != nil {
			return nil, badContext("could not use the context: %v", err)
		}
	}
	var err error
	if len(endpoints) > 0 {
		if found.endpoints, err = parseEndpoints(endpoints, found.tls != nil); err != nil {
			return nil, badArgument("%v", err)
		}
	} else if found.endpoints, err = parseEndpoints(found.endpoints, found.tls != nil); err != nil {
		return nil, badContext("could not use the context %s: %v", found.path, err)
	}
	return found, nil
}

// contextPath returns the absolute path of a context that is given by name or by path. It doesn't resolve symbolic links:
// Kubernetes updates a mounted secret by changing a link, so a resolved path would keep pointing to the old file.
func contextPath(named string) (string, error) {
	if strings.HasPrefix(strings.TrimSpace(named), "{") {
		// The caller passed the JSON itself. Treating it as a path would put it into an error message, including the access
		// token.
		return "", errors.New("give its name or path instead of its content")
	}
	if strings.ContainsAny(named, "/."+string(filepath.Separator)) {
		return filepath.Abs(named)
	}
	folder := os.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(folder) {
		home, err := os.UserHomeDir()
		if err != nil {
			return "", err
		}
		folder = filepath.Join(home, ".config")
	}
	return filepath.Join(folder, "palisade", named+".json"), nil
}

// selectedContext returns the path of the context that the user has selected, or "" if there is none. current.json is a link to
// that file. The result is the link's target, so a running client keeps its cluster when the user selects another context.
func selectedContext() string {
	link, err := contextPath("current")
	if err != nil {
		return ""
	}
	if target, err := os.Readlink(link); err == nil {
		return resolveSibling(link, target)
	}
	if _, err := os.Stat(link); err != nil {
		return ""
	}
	return link
}

// resolveSibling resolves a path that is relative to the folder of file.
func resolveSibling(file, path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(file), path)
}

type contextFile struct {
	Endpoints       []string `json:"endpoints"`
	Authority       *string  `json:"authority"`
	ServerName      string   `json:"server_name"`
	Token           string   `json:"token"`
	TokenFile       string   `json:"token_file"`
	CertificateFile string   `json:"certificate_file"`
	KeyFile         string   `json:"key_file"`
}

func readSettings(path string) (*settings, error) {
	text, err := readText(path)
	if err != nil {
		return nil, err
	}
	var file contextFile
	err = parseContext(text, &file)
	found := &settings{path: path, endpoints: file.Endpoints}
	if file.TokenFile == "" && file.CertificateFile == "" {
		found.text = text
	}
	if err == nil {
		found.tls, err = file.tlsConfig(path)
	}
	if err == nil {
		found.token, err = file.accessToken(path)
	}
	if err != nil {
		return nil, &os.PathError{Op: "read", Path: path, Err: err}
	}
	return found, nil
}

func (f *contextFile) tlsConfig(path string) (*tls.Config, error) {
	hasCertificate := f.CertificateFile != ""
	if hasCertificate != (f.KeyFile != "") || hasCertificate && f.Authority == nil {
		return nil, errors.New("a certificate needs `certificate_file`, `key_file` and `authority`")
	}
	if f.Authority == nil {
		return nil, nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: f.ServerName, MinVersion: tls.VersionTLS13}
	if !config.RootCAs.AppendCertsFromPEM([]byte(strings.ReplaceAll(*f.Authority, "\ufeff", ""))) {
		return nil, errors.New("`authority` must have a certificate in PEM format")
	}
	if hasCertificate {
		chain, err := readText(resolveSibling(path, f.CertificateFile))
		if err != nil {
			return nil, err
		}
		key, err := readText(resolveSibling(path, f.KeyFile))
		if err != nil {
			return nil, err
		}
		certificate, err := tls.X509KeyPair(chain, key)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

func (f *contextFile) accessToken(path string) (string, error) {
	token := f.Token
	switch {
	case token == "" && f.TokenFile == "":
		return "", nil
	case token != "" && f.TokenFile != "":
		return "", errors.New("it has both `token` and `token_file`; remove one of them")
	case f.Authority == nil:
		return "", errors.New("an access token is only sent over TLS; add the cluster's CA certificate as `authority`")
	case token == "":
		content, err := readText(resolveSibling(path, f.TokenFile))
		if err != nil {
			return "", err
		}
		token = strings.TrimSpace(string(content))
	}
	if !tokenPattern.MatchString(token) {
		return "", errors.New("the access token must be one word of printable ASCII characters")
	}
	return token, nil
}
