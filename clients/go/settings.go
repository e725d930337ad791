package palisade

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const localEndpoint = "127.0.0.1:7170"

var (
	endpointPattern = regexp.MustCompile(`^([\w.-]+|\[[0-9a-fA-F:.]+\]):\d{1,5}$`)
	tokenPattern    = regexp.MustCompile(`^[!-~]+$`)
)

// settings are the content of a context, and of the files that it names. Invariant: there is only a token if there is TLS.
type settings struct {
	// path is the absolute path of the context, or empty if there is none.
	path      string
	endpoints []string
	tls       *tls.Config
	token     string
}

// findSettings looks for the cluster in the order of docs/contexts.md.
func findSettings(config Config) (*settings, error) {
	named, endpoints := config.Context, append([]string(nil), config.Endpoints...)
	if named == "" {
		named = os.Getenv("PALISADE_CONTEXT")
	}
	if named == "" && len(endpoints) == 0 {
		endpoints = strings.Fields(strings.ReplaceAll(os.Getenv("PALISADE_ENDPOINTS"), ",", " "))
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
	if len(endpoints) > 0 {
		found.endpoints = endpoints
	}
	if len(found.endpoints) == 0 {
		return nil, badContext("the context %s has no endpoints", found.path)
	}
	for _, endpoint := range found.endpoints {
		if !endpointPattern.MatchString(endpoint) {
			return nil, badArgument("an endpoint must have the form host:port, but is %q", endpoint)
		}
	}
	return found, nil
}

// contextPath keeps links in the path, because Kubernetes updates a mounted secret by changing a link.
func contextPath(named string) (string, error) {
	if strings.HasPrefix(strings.TrimSpace(named), "{") {
		// Any other error would print the text, including the access token.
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

// selectedContext follows the link, so that a running client keeps its cluster when the user selects another one.
// It returns an empty path if no context is selected.
func selectedContext() string {
	link, err := contextPath("current")
	if err != nil {
		return ""
	}
	if target, err := os.Readlink(link); err == nil {
		return beside(link, target)
	}
	if _, err := os.Stat(link); err != nil {
		return ""
	}
	return link
}

// beside resolves a path that is relative to the folder of file.
func beside(file, path string) string {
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
	reader, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	decoder := json.NewDecoder(reader)
	decoder.DisallowUnknownFields()
	var file contextFile
	err = decoder.Decode(&file)
	found := &settings{path: path, endpoints: file.Endpoints}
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
	if !config.RootCAs.AppendCertsFromPEM([]byte(*f.Authority)) {
		return nil, errors.New("`authority` must have a certificate in PEM format")
	}
	if hasCertificate {
		certificate, err := tls.LoadX509KeyPair(beside(path, f.CertificateFile), beside(path, f.KeyFile))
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
		return "", errors.New("an access token is only sent over TLS; add the `authority` of the cluster")
	case token == "":
		content, err := os.ReadFile(beside(path, f.TokenFile))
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
