package coracletest_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"coracle.invalid/client/coracletest"
)

func TestTheNodeStopsWhenItsParentIsKilled(t *testing.T) {
	if os.Getenv("CORACLE_TEST_IS_PARENT") != "" {
		fmt.Println(coracletest.Start(t).URL)
		io.Copy(io.Discard, os.Stdin)
		return
	}
	parent := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	parent.Env = append(os.Environ(), "CORACLE_TEST_IS_PARENT=1")
	stdin, _ := parent.StdinPipe()
	defer stdin.Close()
	stdout, _ := parent.StdoutPipe()
	if err := parent.Start(); err != nil {
		t.Fatal(err)
	}
	url, _ := bufio.NewReader(stdout).ReadString('\n')
	isUp := func() bool {
		response, err := http.Get(strings.TrimSpace(url) + "/livez")
		return err == nil && response.Body.Close() == nil
	}
	if !isUp() {
		t.Fatalf("no node is at %q", url)
	}
	parent.Process.Kill()
	parent.Wait()
	for deadline := time.Now().Add(time.Minute); isUp(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the node outlived its parent")
		}
	}
}

func TestAMissingServerNamesTheVariable(t *testing.T) {
	t.Setenv("CORACLE_BIN", filepath.Join(t.TempDir(), "missing"))
	if _, err := coracletest.New(); err == nil || !strings.Contains(err.Error(), "CORACLE_BIN") {
		t.Fatal(err)
	}
}
