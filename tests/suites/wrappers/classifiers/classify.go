// Prints the kind of each text of the input. Zero bytes separate the texts. The test adds the client's classifier to this package.
package main

import (
	"fmt"
	"io"
	"os"
	"strings"
)

type store string

const postgres, mysql, sqlite store = "postgres", "mysql", "sqlite"

func main() {
	input, _ := io.ReadAll(os.Stdin)
	for _, text := range strings.Split(string(input), "\x00") {
		fmt.Println(store(os.Args[1]).classify(text))
	}
}
