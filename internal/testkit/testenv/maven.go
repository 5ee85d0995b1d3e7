package testenv

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

const copyDependencies = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"

// classPath returns the class path with the dependencies of a POM. Maven downloads them
// once, to the user's cache folder.
func classPath(maven, pom string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	cache = filepath.Join(cache, "gocap-jars")
	jars := filepath.Join(cache, fmt.Sprintf("%.8x", sha256.Sum256([]byte(pom))))
	path := filepath.Join(jars, "*")
	if _, err := os.Stat(jars); err == nil {
		return path, nil
	}
	if err := os.MkdirAll(cache, 0o750); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(cache, "download-")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(work) }()
	if err := os.WriteFile(filepath.Join(work, "pom.xml"), []byte(pom), 0o600); err != nil {
		return "", err
	}
	fmt.Fprintln(os.Stderr, "testenv: downloading Java libraries with Maven to", jars)
	cmd := exec.Command(maven, "--batch-mode", "--quiet", copyDependencies, "-DincludeScope=runtime", "-DoutputDirectory=jars")
	cmd.Dir = work
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("download from Maven Central: %w\n%s", err, out)
	}
	// The rename makes the folder appear complete. It fails if another process was first.
	if err := os.Rename(filepath.Join(work, "jars"), jars); err != nil {
		if _, missing := os.Stat(jars); missing != nil {
			return "", err
		}
	}
	return path, nil
}
