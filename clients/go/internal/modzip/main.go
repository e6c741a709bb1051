// Command modzip writes the module in the current directory as the zip file that a module proxy serves.
package main

import (
	"archive/zip"
	"io/fs"
	"log"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	coracle "coracle.invalid/client"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: modzip DIR")
	}
	if err := write(filepath.Join(os.Args[1], "coracle-client-go-"+coracle.Version+".zip")); err != nil {
		log.Fatal(err)
	}
}

func write(name string) error {
	file, err := os.Create(name)
	if err != nil {
		return err
	}
	defer file.Close()

	archive := zip.NewWriter(file)
	err = fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if entry.IsDir() {
			if _, err := os.Stat(path.Join(name, "go.mod")); err == nil || strings.HasPrefix(entry.Name(), ".") {
				return fs.SkipDir
			}
			return nil
		}
		if path.Ext(name) != ".go" && !slices.Contains([]string{"go.mod", "LICENSE", "README.md"}, name) {
			return nil
		}

		content, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		member, err := archive.Create("coracle.invalid/client@v" + coracle.Version + "/" + name)
		if err == nil {
			_, err = member.Write(content)
		}
		return err
	})
	if err != nil {
		return err
	}

	if err := archive.Close(); err != nil {
		return err
	}
	return file.Close()
}
