// What nodes say, as the server's tests prove. The types are checked when these lines are compiled.
import balance from "../../docs/api/balance.json";
import benchmarks from "../../docs/api/benchmarks.json";
import job from "../../docs/api/job.json";
import jobs from "../../docs/api/jobs.json";
import overview from "../../docs/api/overview.json";
import traffic from "../../docs/api/traffic.json";
import type { Balance, Benchmark, Job, Overview, Traffic } from "../src/api";

export const sampleOverview: Overview = overview;
export const sampleBalance: Balance = balance;
export const sampleTraffic: Traffic = traffic;
export const sampleJobs: Job[] = jobs;
export const sampleJob: Job = job;
export const sampleBenchmarks: Benchmark[] = benchmarks;
