//go:build cluster

// This test runs the README's scheduled job with a clock that it sets. tests/suites/schedulers runs the job with the real gocron.

package palisade

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// tickProgram is a template that replaces gocron and the package time. It starts the job at each UTC time in its arguments.
const tickProgram = `package main
import ("context"; "fmt"; "log"; "os"; clock "time"; "palisade.example/palisade")
var now clock.Time
var time = struct { Now func() clock.Time; Second, Minute clock.Duration; RFC3339 string }{
	func() clock.Time { return now.In(clock.FixedZone("IST", 19800)) }, clock.Second, clock.Minute, clock.RFC3339,
}
type ticks []string
func (t ticks) Cron(schedule string) ticks { if schedule != "* * * * *" { panic(schedule) }; return t }
func (t ticks) Do(job func()) (_ any, err error) {
	for _, tick := range t {
		if now, err = clock.Parse(clock.RFC3339, "2021-03-28T" + tick + "Z"); err != nil { break }
		job()
	}
	return nil, err
}
func report(_ context.Context, run *palisade.Run) error { fmt.Println(run.IdempotencyKey()); return nil }
func main() {
	scheduler := ticks(os.Args[1:])
	client, err := palisade.Connect(palisade.Config{TTL: clock.Minute})
	if err != nil { panic(err) }
	%s
	if err != nil { panic(err) }
}`

func TestEarlyAndLateTicksKeepTheirKeys(t *testing.T) {
	job := regexp.MustCompile("\t_, err = scheduler[^`]*").FindString(readFile(t, "README.md"))
	if job == "" || !strings.Contains(readFile(t, "examples/cron/main.go"), job) {
		t.Fatalf("examples/cron lacks the job of the README: %q", job)
	}
	source := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(source, []byte(fmt.Sprintf(tickProgram, job)), 0o600))
	command := exec.Command(build(t, source), "01:00:59.5", "01:01:00", "01:02:00", "01:03:35", "01:04:00", "01:05:55", "01:06:00")
	command.Stderr = os.Stderr
	output, err := command.Output()
	must(t, err)
	want := ""
	for minute := 1; minute <= 6; minute++ {
		want += fmt.Sprintf("report:2021-03-28T01:%02d:00Z\n", minute)
	}
	if string(output) != want {
		t.Fatalf("got:\n%swant:\n%s", output, want)
	}
}
