//go:build system && linux

package width

import (
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A project is the directory in which a row's scripts run, with the input of size n.
type project struct {
	dir string
	n   int
}

// An input draws the files of size n, and passes each to write with its path in the project.
type input func(random *rand.Rand, n int, write func(path, text string))

// newProject creates a project whose files depend only on the seed and on n. in may be nil.
func newProject(t *testing.T, dir string, n int, in input) project {
	check(t, os.Mkdir(dir, 0o755))
	if in != nil {
		in(rand.New(rand.NewPCG(*seedFlag, uint64(n))), n, func(path, text string) {
			path = filepath.Join(dir, path)
			check(t, os.MkdirAll(filepath.Dir(path), 0o755))
			check(t, os.WriteFile(path, []byte(text), 0o644))
		})
	}
	return project{dir, n}
}

// reset leaves the project with an empty directory "out".
func (p project) reset(t *testing.T) {
	out := filepath.Join(p.dir, "out")
	check(t, os.RemoveAll(out))
	check(t, os.Mkdir(out, 0o755))
}

// A digest summarises what a script has produced.
type digest struct {
	outputBytes int64
	entries     int // below the directory "out"
	sum         [sha256.Size]byte
}

func (d digest) String() string {
	return fmt.Sprintf("%d bytes of output and %d files or directories, with the hash %.6x", d.outputBytes, d.entries, d.sum)
}

// digest summarises the file with a script's output, and the names and contents below the directory "out".
func (p project) digest(t *testing.T, outputPath string) (d digest) {
	hash := sha256.New()
	addFile := func(path string) int64 {
		file, err := os.Open(path)
		check(t, err)
		defer file.Close()
		size, err := io.Copy(hash, file)
		check(t, err)
		return size
	}
	d.outputBytes = addFile(outputPath)
	out := filepath.Join(p.dir, "out")
	check(t, filepath.WalkDir(out, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == out {
			return err
		}
		d.entries++
		fmt.Fprintf(hash, "\x00%s\x00%v\x00", path, entry.Type())
		if entry.Type().IsRegular() {
			addFile(path)
		}
		return nil
	}))
	hash.Sum(d.sum[:0])
	return d
}

// letters returns a random text of the given length.
func letters(random *rand.Rand, length int) string {
	text := make([]byte, length)
	for i := range text {
		text[i] = byte('a' + random.IntN(26))
	}
	return string(text)
}

// word returns a random word that differs for each index.
func word(random *rand.Rand, index int) string {
	return fmt.Sprint(letters(random, 3+random.IntN(8)), index)
}

// words draws the file "words", with n different words on a line each.
func words(random *rand.Rand, n int, write func(path, text string)) {
	var text strings.Builder
	for i := range n {
		fmt.Fprintln(&text, word(random, i))
	}
	write("words", text.String())
}

// echoModule is a WebAssembly program that prints its name and its arguments, each followed by a NUL.
const echoModule = "\x00asm\x01\x00\x00\x00" +
	"\x01\x12\x03\x60\x02\x7f\x7f\x01\x7f\x60\x04\x7f\x7f\x7f\x7f\x01\x7f\x60\x00\x00" + // types
	"\x02\x6d\x03\x16wasi_snapshot_preview1\x0eargs_sizes_get\x00\x00" + // imports
	"\x16wasi_snapshot_preview1\x08args_get\x00\x00\x16wasi_snapshot_preview1\x08fd_write\x00\x01" +
	"\x03\x02\x01\x02\x05\x03\x01\x00\x01\x07\x13\x02\x06_start\x00\x03\x06memory\x02\x00" + // function, memory, exports
	"\x0a\x24\x01\x22\x00" + // code
	"\x41\x00\x41\x0c\x10\x00\x1a" + // args_sizes_get(0, 12)
	"\x41\x10\x41\x30\x10\x01\x1a" + // args_get(16, 48)
	"\x41\x08\x41\x30\x36\x02\x00" + // store 48 at address 8
	"\x41\x01\x41\x08\x41\x01\x41\x00\x10\x02\x1a\x0b" // fd_write(1, 8, 1, 0)

// wordsAndWebAssembly draws the file "words", and adds echoModule as "echo.wasm".
func wordsAndWebAssembly(random *rand.Rand, n int, write func(path, text string)) {
	words(random, n, write)
	write("echo.wasm", echoModule)
}

// longLine draws the file "line", a single line of n kilobytes.
func longLine(random *rand.Rand, n int, write func(path, text string)) {
	write("line", letters(random, 1000*n)+"\n")
}

// flatDirectory returns an input with filesPerUnit times n small files in the directory "in". The file "words" lists n of them.
func flatDirectory(filesPerUnit int) input {
	return func(random *rand.Rand, n int, write func(path, text string)) {
		var list strings.Builder
		for i := range filesPerUnit * n {
			name := word(random, i)
			write("in/"+name, letters(random, random.IntN(200))+"\n")
			if i%filesPerUnit == 0 {
				fmt.Fprintln(&list, name)
			}
		}
		write("words", list.String())
	}
}

// bushyTree draws n small files below "in". A tenth as many directories hang at random places.
func bushyTree(random *rand.Rand, n int, write func(path, text string)) {
	dirs := []string{"in"}
	for i := range n {
		dir := dirs[random.IntN(len(dirs))]
		if i%10 == 9 {
			dir += "/" + word(random, i)
			dirs = append(dirs, dir)
		}
		write(dir+"/"+word(random, i)+".txt", letters(random, random.IntN(2000))+"\n")
	}
}

// deepTree draws n nested directories below "in", with one file in each.
func deepTree(random *rand.Rand, n int, write func(path, text string)) {
	dir := "in"
	for range n {
		dir += "/" + letters(random, 1)
		write(dir+"/file", letters(random, 20)+"\n")
	}
}

// graph returns an input that describes n steps twice, in the job file "jobs.toml" and in a Makefile. Step i follows the
// steps that parents returns. It writes a word to out/i, but only if the last of these steps has written its file.
func graph(parents func(random *rand.Rand, i, n int) []int) input {
	return func(random *rand.Rand, n int, write func(path, text string)) {
		var jobs, rules, all strings.Builder
		for i := range n {
			command := fmt.Sprintf("echo %s >out/%d", word(random, i), i)
			var after, prerequisites []string
			for _, parent := range parents(random, i, n) {
				after = append(after, fmt.Sprintf(`"s%d"`, parent))
				prerequisites = append(prerequisites, fmt.Sprint("out/", parent))
			}
			fmt.Fprintf(&jobs, "[[task]]\nid = \"s%d\"\n", i)
			if len(after) > 0 {
				command = "test -s " + prerequisites[len(prerequisites)-1] + " && " + command
				fmt.Fprintf(&jobs, "after = [%s]\n", strings.Join(after, ", "))
			}
			fmt.Fprintf(&jobs, "run = %q\n", command)
			fmt.Fprintf(&rules, "out/%d: %s\n\t@%s\n", i, strings.Join(prerequisites, " "), command)
			fmt.Fprintf(&all, " out/%d", i)
		}
		write("jobs.toml", jobs.String())
		write("Makefile", "all:"+all.String()+"\n"+rules.String())
	}
}

// chain makes each step of a graph follow the one before it.
func chain(_ *rand.Rand, i, _ int) []int {
	if i == 0 {
		return nil
	}
	return []int{i - 1}
}

// funnel makes the last step of a graph follow all others.
func funnel(random *rand.Rand, i, n int) []int {
	if i < n-1 {
		return nil
	}
	return random.Perm(i)
}

// wideTable draws "table.csv", with a header and 20 records of n columns. The columns are named c0, c1 and so on.
func wideTable(random *rand.Rand, n int, write func(path, text string)) {
	var text strings.Builder
	cells := make([]string, n)
	for record := range 21 {
		for i := range cells {
			cells[i] = word(random, i)
			if record == 0 {
				cells[i] = fmt.Sprint("c", i)
			}
		}
		fmt.Fprintln(&text, strings.Join(cells, ","))
	}
	write("table.csv", text.String())
}
