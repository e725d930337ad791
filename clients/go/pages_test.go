//go:build cluster

// These tests run the examples, and the code in the README and in docs/use/kubernetes-controllers.md.

package palisade

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// snippetProgram is a template. The first %s is for the functions from docs/use/kubernetes-controllers.md, and the second is for
// the statements from the README.
const snippetProgram = `package main
import ("context"; "database/sql"; "errors"; "fmt"; "time"; "palisade.example/palisade")
%s
func save(ctx context.Context, token int64) error { return ctx.Err() }
func must(err error) { if err != nil { panic(err) } }
func main() {
	client, err := palisade.Connect(palisade.Config{})
	must(err)
	%s
}`

// blocks returns the Go code blocks of a Markdown file, except for those after a "not compiled" comment.
func blocks(t *testing.T, page string) (found []string) {
	for _, match := range regexp.MustCompile("(?s)(<!-- not compiled[^\n]*\n)?```go\n(.*?)```").FindAllStringSubmatch(readFile(t, page), -1) {
		if match[1] == "" {
			found = append(found, match[2])
		}
	}
	return found
}

func build(t *testing.T, source string) string {
	program := filepath.Join(t.TempDir(), "program")
	if output, err := exec.Command("go", "build", "-o", program, source).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return program
}

type process struct {
	*exec.Cmd
	input  io.Closer
	output *bufio.Scanner
}

func start(t *testing.T, program string) process {
	command := exec.Command(program)
	input, err := command.StdinPipe()
	must(t, err)
	output, err := command.StdoutPipe()
	must(t, err)
	command.Dir, command.Stderr = filepath.Dir(program), command.Stdout
	must(t, command.Start())
	kill := func() { _ = command.Process.Kill() }
	time.AfterFunc(2*time.Minute, kill)
	t.Cleanup(kill)
	return process{command, input, bufio.NewScanner(output)}
}

// waitForLine reads the output up to a line that contains want. It fails the test if the output ends first.
func (p process) waitForLine(t *testing.T, want string) {
	t.Helper()
	for p.output.Scan() {
		t.Log(p.output.Text())
		if strings.Contains(p.output.Text(), want) {
			return
		}
	}
	t.Fatalf("the program didn't print %q", want)
}

func TestFirstExampleOfTheReadmeRunsAlone(t *testing.T) {
	source := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(source, []byte(blocks(t, "README.md")[0]), 0o600))
	program := start(t, build(t, source))
	program.waitForLine(t, "fencing token: ")
	must(t, program.Wait())
}

func TestCodeOfThePagesRuns(t *testing.T) {
	functions, statements := strings.Join(blocks(t, "../../docs/use/kubernetes-controllers.md"), "\n"), ""
	// The first block is a complete program, which the test above runs.
	for _, block := range blocks(t, "README.md")[1:] {
		statements += "must(func(ctx context.Context) error {\n" + block + "}(context.Background()))\n"
	}
	source := filepath.Join(t.TempDir(), "main.go")
	must(t, os.WriteFile(source, []byte(fmt.Sprintf(snippetProgram, functions, statements)), 0o600))
	program := start(t, build(t, source))
	program.waitForLine(t, "verified token")
	program.waitForLine(t, "the leader is at 10.0.0.5:8080")
	program.waitForLine(t, "is there a leader? false")
	must(t, program.Wait())
}

// The first job reads the counter and then loses its lock. The second job stores its higher token, so the database rejects the
// write of the first job. Closing a job's input makes it write.
func TestDatabaseRejectsTheStaleJob(t *testing.T) {
	program := build(t, "./examples/fenced")
	first := start(t, program)
	first.waitForLine(t, "read 0")
	breakLock(t, connect(t), "counter")
	second := start(t, program)
	second.waitForLine(t, "read 0")
	must(t, first.input.Close())
	first.waitForLine(t, "rejected")
	must(t, second.input.Close())
	second.waitForLine(t, "wrote 1")
	must(t, second.Wait())
}

func TestLeaderQueuesAgainAndResigns(t *testing.T) {
	client, leader := connect(t), start(t, build(t, "./examples/leader"))
	leader.waitForLine(t, "leading with token")
	breakLock(t, client, "scheduler/leader")
	leader.waitForLine(t, "no longer leading")
	leader.waitForLine(t, "leading with token")
	must(t, leader.Process.Signal(os.Interrupt))
	must(t, leader.Wait())
	holder, err := client.Holder(background, "scheduler/leader")
	must(t, err)
	expect(t, "the holder", holder, nil)
}

func TestLeaderFollowsAndLeadsAgainAfterAnOutage(t *testing.T) {
	const election = "scheduler/leader"
	client, program := connect(t), build(t, "./examples/leader")
	other, front := hold(t, client, election, Metadata("10.0.0.9:8080")), newProxy(t, client)
	t.Setenv("PALISADE_CONTEXT", "")
	t.Setenv("PALISADE_ENDPOINTS", front.endpoint)
	leader := start(t, program)
	leader.waitForLine(t, "following 10.0.0.9:8080")
	must(t, other.Unlock())
	leader.waitForLine(t, "leading with token")
	front.stop()
	leader.waitForLine(t, "no longer leading")
	leader.waitForLine(t, "palisade: UNAVAILABLE")
	front.start(t)
	leader.waitForLine(t, "leading with token")
	must(t, leader.Process.Signal(os.Interrupt))
	must(t, leader.Wait())
}
