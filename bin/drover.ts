#!/usr/bin/env node
import "./drover.js";
