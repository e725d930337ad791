// This file reads files and addresses as people save and type them (docs/reference/input.md).

package palisade

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"unicode/utf8"
)

const textBytesMax = 4 << 20

var (
	endpointPattern      = regexp.MustCompile(`^([\w.-]+|\[[0-9a-fA-F:.]+\]):\d{1,5}$`)
	trailingCommaPattern = regexp.MustCompile(`,\s*[\]}]`)
)

// readText reads a small file in UTF-8, and returns it without its byte order mark.
func readText(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, textBytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(content) > textBytesMax {
		return nil, fmt.Errorf("%s is larger than %d MiB; check its path", path, textBytesMax>>20)
	}
	// Without a byte order mark, UTF-16 can be valid UTF-8 in which every other character is NUL.
	if !utf8.Valid(content) || bytes.IndexByte(content, 0) >= 0 {
		return nil, fmt.Errorf("%s is not UTF-8 text; save it as UTF-8 (Windows PowerShell writes UTF-16 by default)", path)
	}
	return bytes.TrimPrefix(content, []byte("\ufeff")), nil
}

// parseContext decodes the only JSON object in text.
func parseContext(text []byte, file *contextFile) error {
	if len(bytes.TrimSpace(text)) == 0 {
		return errors.New("the file is empty; get a new context with `palisade access renew`")
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(file); err != nil {
		if !json.Valid(text) && trailingCommaPattern.Match(text) {
			return errors.New("it has a trailing comma")
		}
		return err
	}
	if _, err := decoder.Token(); err != io.EOF {
		return errors.New("it has more than one JSON object, or text after it; keep only the newest object")
	}
	return nil
}

// listItems returns the items of lists in which commas, blanks or both separate them.
func listItems(texts ...string) []string {
	return strings.Fields(strings.ReplaceAll(strings.Join(texts, " "), ",", " "))
}

// parseEndpoints returns each address once, as host:port. https:// needs hasTLS, so that nobody who asks for TLS goes without it.
func parseEndpoints(texts []string, hasTLS bool) ([]string, error) {
	var endpoints []string
	isListed := map[string]bool{}
	for _, endpoint := range listItems(texts...) {
		advice := ""
		switch scheme, rest, _ := strings.Cut(endpoint, "://"); {
		case strings.EqualFold(scheme, "https") && !hasTLS:
			advice = "; TLS needs a context with an `authority`, so name one, or remove https://"
		case strings.EqualFold(scheme, "https") || strings.EqualFold(scheme, "http"):
			endpoint = rest
		}
		endpoint = strings.TrimRight(endpoint, "/")
		if !endpointPattern.MatchString(endpoint) {
			return nil, fmt.Errorf("an endpoint must have the form host:port, but is %q%s", endpoint, advice)
		}
		if !isListed[endpoint] {
			endpoints = append(endpoints, endpoint)
		}
		isListed[endpoint] = true
	}
	if len(endpoints) == 0 {
		return nil, errors.New("there are no endpoints: give at least one host:port")
	}
	return endpoints, nil
}
