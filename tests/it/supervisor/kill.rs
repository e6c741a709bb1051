//! Tests that no process of the command survives, whichever process is killed.

use rustix::process::Signal;

use super::fixture::{Scene, children, gone, namesakes, send};

#[tokio::test]
async fn kill_9_of_any_process_ends_the_whole_group() {
    let fixture = Scene::new().await;
    for victim in ["supervisor", "command", "watchdog", "witness", "namesakes"] {
        fixture.run(&format!("coracle queue send {victim} x")).await;
        fixture.run(&format!("coracle semaphore limit {victim} 1")).await;
        for verb in
            ["lock", "elect", "semaphore", "queue work --once", "service register --port 80", "service watch"]
        {
            let (supervisor, step) = fixture.start_job(&format!("coracle {verb} {victim} -- ./job")).await;
            let command = fixture.pid("job.pid").await;
            let children = children(supervisor.pid());
            assert!(children.contains(&command), "{verb}: the command is a direct child");
            let namesakes = namesakes(supervisor.pid());
            let victims = match victim {
                "supervisor" => vec![supervisor.pid()],
                "command" => vec![command],
                "watchdog" => vec![namesakes[0]],
                "witness" => {
                    children.iter().copied().filter(|pid| *pid != command && *pid != namesakes[0]).collect()
                }
                _ => namesakes,
            };
            eprintln!("{verb}: killing the {victim}");
            // Stop all of them first, so that none sees another die.
            for signal in [Signal::STOP, Signal::KILL] {
                for pid in &victims {
                    send(*pid, signal);
                }
            }
            for pid in children.into_iter().chain([step]) {
                gone(pid).await;
            }
        }
    }
}
