package main

import (
	"encoding/json"
	"errors"
	"math"
	"os"
)

// recordedRound is a line of the file that --record names.
type recordedRound struct {
	Scenario string             `json:"scenario"`
	Size     int                `json:"size"`
	Clients  int                `json:"clients"`
	Workers  int                `json:"workers"`
	Service  string             `json:"service"`
	Round    int                `json:"round"`
	Values   map[string]float64 `json:"values"`
}

// appendTo adds all rounds to a file of JSON lines.
func (r *results) appendTo(path string, o *options) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
	if err != nil {
		return err
	}

	encoder := json.NewEncoder(file)
	for _, name := range o.scenarios {
		for _, service := range o.services {
			for _, line := range r.recordedRounds(o, o.scenario(name), service) {
				err = errors.Join(err, encoder.Encode(line))
			}
		}
	}
	return errors.Join(err, file.Close())
}

func (r *results) recordedRounds(o *options, s scenario, service string) (lines []recordedRound) {
	_, metrics := describe(o, s)
	for _, m := range metrics {
		for index, value := range r.values(series{scenario: s.name, service: service}, m) {
			if index == len(lines) {
				lines = append(lines, recordedRound{
					Scenario: s.name, Size: s.size, Clients: s.clients, Workers: s.workers,
					Service: r.versions[service], Round: index + 1, Values: map[string]float64{},
				})
			}
			lines[index].Values[m.title] = math.Round(value*100) / 100
		}
	}
	return lines
}
