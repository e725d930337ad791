// This file tells the user what makes a test pass or fail by surprise under a private cluster.

package palisade

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"
	"unsafe"

	"palisade.example/palisade/internal/bridge"
)

const (
	// The SQL of the fence starts its notes with the same words.
	noteStart = "palisade: in this test run, "
	// The IDs of the clusters of `palisade dev -- COMMAND` start like this.
	privateCluster = "7e577e577e577e57"
	// notesMax limits the memory for the lines that were told already.
	notesMax = 1000
	// layersMax limits the search for a driver below the wrappers of tracers.
	layersMax = 12
)

var told = struct {
	sync.Mutex
	lines map[string]bool
}{lines: map[string]bool{}}

func isTestRun() bool { return os.Getenv("PALISADE_TEST_CLUSTER") != "" }

// tell appends a line to the file that `palisade dev` prints at the end. go test hides the output of tests that pass.
func tell(line string) {
	told.Lock()
	defer told.Unlock()
	if told.lines[line] || len(told.lines) >= notesMax {
		return
	}
	told.lines[line] = true
	output := os.Stderr
	if notes, err := os.OpenFile(os.Getenv("PALISADE_TEST_NOTES"), os.O_WRONLY|os.O_APPEND, 0); err == nil {
		defer notes.Close()
		output = notes
	}
	fmt.Fprintln(output, line)
}

func tellSkip(name, key string) {
	const format = noteStart + "the job %s was skipped, because it had already succeeded with the key %s; " +
		"if another test did that, give each test its own key"
	if isTestRun() {
		tell(fmt.Sprintf(format, name, key))
	}
}

// listenInTests passes on the notes of the fence in PostgreSQL. database/sql has no interface for notices, and this module imports no
// driver. So under a private cluster, it looks for the handler of lib/pq or pgx in the fields of the connection.
func listenInTests(s store, link bridge.Link) {
	if s == postgres && isTestRun() && !listenBelow(reflect.ValueOf(link), layersMax) {
		tell(noteStart + "the driver shows no notices of PostgreSQL, so it is unknown which writes had no token")
	}
}

func listenBelow(value reflect.Value, layers int) bool {
	for value.Kind() == reflect.Pointer || value.Kind() == reflect.Interface {
		value = value.Elem()
	}
	if value.Kind() != reflect.Struct || layers == 0 {
		return false
	}
	if handler := value.FieldByName("noticeHandler"); handler.Kind() == reflect.Func && handler.CanAddr() {
		addHandler(writable(handler))
		return true
	}
	if config := value.FieldByName("config"); value.Type().Name() == "PgConn" && config.Kind() == reflect.Pointer && config.CanAddr() {
		return listenToPgx(writable(config))
	}
	for _, name := range []string{"Conn", "conn", "pgConn", "parent"} {
		if listenBelow(value.FieldByName(name), layers-1) {
			return true
		}
	}
	return false
}

// listenToPgx changes a copy of the settings, because the connections of a pool can share them.
func listenToPgx(config reflect.Value) bool {
	own := reflect.New(config.Type().Elem())
	own.Elem().Set(config.Elem())
	handler := own.Elem().FieldByName("OnNotice")
	if handler.Kind() != reflect.Func {
		return false
	}
	addHandler(handler)
	config.Set(own)
	return true
}

func writable(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), unsafe.Pointer(field.UnsafeAddr())).Elem()
}

// addHandler keeps the program's own handler. The last argument of a handler is the notice.
func addHandler(field reflect.Value) {
	earlier := reflect.ValueOf(field.Interface())
	handler := reflect.MakeFunc(field.Type(), func(arguments []reflect.Value) []reflect.Value {
		message := arguments[len(arguments)-1].Elem().FieldByName("Message").String()
		if line, _, _ := strings.Cut(message, "\n"); strings.HasPrefix(line, noteStart) {
			tell(line)
		}
		if earlier.IsNil() {
			return nil
		}
		return earlier.Call(arguments)
	})
	// All results of MakeFunc have the same code. So this connection has the handler already.
	if handler.Pointer() != earlier.Pointer() {
		field.Set(handler)
	}
}
