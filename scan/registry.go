package scan

import (
	"fmt"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// pull streams an image from a registry, for all of its platforms. Nothing is written to disk.
func (j *job) pull(ref string) error {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return fmt.Errorf("neither a file nor an image reference: %w", err)
	}
	descriptor, err := remote.Get(parsed, remote.WithContext(j.ctx), remote.WithAuthFromKeychain(authn.DefaultKeychain))
	if err != nil {
		return err
	}
	images, err := imagesOf(descriptor)
	if err != nil {
		return err
	}
	layers := map[v1.Hash]v1.Layer{}
	for _, image := range images {
		if err := j.addImage(image, layers); err != nil {
			return err
		}
	}
	j.progress.Total.Store(int64(len(layers)))
	for digest, layer := range layers {
		j.spawn(func() {
			content, err := layer.Compressed()
			if err != nil {
				j.fail(digest.String(), err)
				return
			}
			defer content.Close()
			j.scan(imageSource(digest.String(), digest.String()), content, -1)
		})
	}
	return nil
}

func imagesOf(descriptor *remote.Descriptor) ([]v1.Image, error) {
	if !descriptor.MediaType.IsIndex() {
		image, err := descriptor.Image()
		return []v1.Image{image}, err
	}
	index, err := descriptor.ImageIndex()
	if err != nil {
		return nil, err
	}
	return indexedImages(index)
}

func indexedImages(index v1.ImageIndex) (images []v1.Image, err error) {
	children, err := partial.Manifests(index)
	if err != nil {
		return nil, err
	}
	for _, child := range children {
		switch child := child.(type) {
		case v1.Image:
			images = append(images, child)
		case v1.ImageIndex:
			nested, err := indexedImages(child)
			if err != nil {
				return nil, err
			}
			images = append(images, nested...)
		}
	}
	return images, nil
}

// addImage scans the configuration of an image, and adds its layers to those of other platforms.
func (j *job) addImage(image v1.Image, layers map[v1.Hash]v1.Layer) error {
	text, err := image.RawConfigFile()
	if err != nil {
		return err
	}
	config, _, err := parseImageJSON(text)
	if err != nil {
		return err
	}
	j.scanImageConfig(config)
	manifest, err := image.Manifest()
	if err != nil {
		return err
	}
	for _, layer := range manifest.Layers {
		if layers[layer.Digest], err = image.LayerByDigest(layer.Digest); err != nil {
			return err
		}
	}
	return nil
}
