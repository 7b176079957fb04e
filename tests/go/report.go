// Reports results to the test harness; see tests/README.md for the protocol.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"runtime/debug"
	"strings"
	"time"
)

const deadline = 60 * time.Second

var (
	title   = "Sarama (Go)"
	version = versionOf("github.com/IBM/sarama")
	answers = bufio.NewReader(os.Stdin)
	failed  = false
)

// line is the result of one capability.
type line struct {
	Client     string  `json:"client"`
	Version    string  `json:"version"`
	Capability string  `json:"capability"`
	OK         *bool   `json:"ok"`
	Detail     string  `json:"detail"`
	Seconds    float64 `json:"seconds"`
}

// capability runs a scenario and prints its result.
func capability(name string, scenario func() (string, error)) {
	started := time.Now()
	detail, err := scenario()
	if err != nil {
		detail, failed = err.Error(), true
	}
	ok := err == nil
	emit(line{title, version, name, &ok, detail, time.Since(started).Seconds()})
}

// lacks reports that Sarama does not have a capability.
func lacks(name string) {
	emit(line{title, version, name, nil, "the client does not support this", 0})
}

func emit(value any) {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	fmt.Println(string(text))
}

// request sends a request to the harness and waits for its reply.
func request(what string) error {
	emit(map[string]string{"request": what})
	answer, err := answers.ReadString('\n')
	if err != nil {
		return err
	}
	return equal(strings.TrimSpace(answer), "done", what)
}

// until waits until condition is true.
func until(what string, condition func() (bool, error)) error {
	for end := time.Now().Add(deadline); ; time.Sleep(20 * time.Millisecond) {
		done, err := condition()
		if err != nil {
			return fmt.Errorf("until %s: %w", what, err)
		}
		if done {
			return nil
		}
		if time.Now().After(end) {
			return fmt.Errorf("waited %s until %s", deadline, what)
		}
	}
}

func equal(got, expected any, what string) error {
	if reflect.DeepEqual(got, expected) {
		return nil
	}
	return fmt.Errorf("%s: got %.300v, expected %.300v", what, got, expected)
}

func versionOf(module string) string {
	info, _ := debug.ReadBuildInfo()
	for _, dependency := range info.Deps {
		if dependency.Path == module {
			return strings.TrimPrefix(dependency.Version, "v")
		}
	}
	return "unknown"
}
