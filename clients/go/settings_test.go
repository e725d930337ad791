package palisade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestClusterIsFoundInTheDocumentedOrder(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "palisade")
	must(t, os.Mkdir(folder, 0o700))
	for _, name := range []string{"selected", "variable", "argument"} {
		must(t, os.WriteFile(filepath.Join(folder, name+".json"), []byte(`{"endpoints": ["`+name+`:1"]}`), 0o600))
	}
	finds := func(config Config, want string) *settings {
		t.Helper()
		found, err := findSettings(config)
		must(t, err)
		expect(t, "endpoints", strings.Join(found.endpoints, " "), want)
		return found
	}
	t.Setenv("XDG_CONFIG_HOME", filepath.Dir(folder))
	t.Setenv("PALISADE_CONTEXT", "")
	t.Setenv("PALISADE_ENDPOINTS", "")
	finds(Config{}, "127.0.0.1:7170")
	must(t, os.Symlink("selected.json", filepath.Join(folder, "current.json")))
	expect(t, "the context file, with the link resolved", filepath.Base(finds(Config{}, "selected:1").path), "selected.json")
	t.Setenv("PALISADE_ENDPOINTS", "a:1, [::1]:2")
	finds(Config{}, "a:1 [::1]:2")
	t.Setenv("PALISADE_CONTEXT", "variable")
	finds(Config{}, "variable:1")
	finds(Config{Context: filepath.Join(folder, "argument.json")}, "argument:1")
	finds(Config{Endpoints: []string{"b:1"}}, "b:1")
}

func TestInvalidContextIsExplainedWithoutItsToken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "context.json")
	for content, want := range map[string]string{
		`{"token": SECRET}`:                      "invalid character",
		`{"tokn": "SECRET"}`:                     "unknown field",
		`{"token": "SECRET"}`:                    "only sent over TLS",
		`{"token": "SECRET", "token_file": "x"}`: "both",
		`{"token": "SECRET", "authority": ""}`:   "PEM",
		`{"key_file": "x"}`:                      "a certificate needs",
		`{"endpoints": []}`:                      "no endpoints",
		`{"endpoints": ["https://a:1"]}`:         "host:port",
	} {
		must(t, os.WriteFile(path, []byte(content), 0o600))
		// Context is first the file's path, and then, by mistake, the JSON itself. Neither error may show the access token.
		for named, want := range map[string]string{path: want, content: "instead of its content"} {
			_, err := Connect(Config{Context: named})
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "SECRET") {
				t.Errorf("%s: got %v, want %q", content, err, want)
			}
		}
	}
}

func TestTestClusterReplacesThatOfTheProgram(t *testing.T) {
	private := filepath.Join(t.TempDir(), "private.json")
	must(t, os.WriteFile(private, []byte(`{"endpoints": ["127.0.0.1:1"]}`), 0o600))
	t.Setenv("PALISADE_TEST_CLUSTER", private)
	t.Setenv("PALISADE_CONTEXT", "production")
	found, err := findSettings(Config{Context: "production", Endpoints: []string{"127.0.0.1:2"}})
	must(t, err)
	expect(t, "the endpoint", found.endpoints[0], "127.0.0.1:1")
}
